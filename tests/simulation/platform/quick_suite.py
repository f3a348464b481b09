"""Checks that the quick tests find each planted fault without the simulator.

`python -m tests.simulation.platform.quick_suite [FAULT ...]` prints the first test that each fault makes fail. Any
failure counts, so `make test` must pass first.
"""

import os
import sys
from contextlib import ExitStack, redirect_stdout
from io import StringIO

import pytest

import node.installed  # noqa: F401 (loaded once, for all child processes)
from tests.simulation.platform.planted import FAULTS, plant

ELSEWHERE = {  # the tests of functions that their own package's tests do not cover
    "stages.posting": "service/payments",
    "accounts.sub_accounts": "service/test_unusual_accounts.py",
    "accounts.freezes": "service/products/compliance",
    ":_check_deposits": "service/payments/fast_path/test_product_limits.py",
    ":_lend": "service/payments/fast_path/test_product_limits.py",
    "products.qr": "api_edge/own/test_qr_codes.py",
}


class FirstFailure:
    name = ""

    def pytest_runtest_logreport(self, report):
        self.name = self.name or report.nodeid * report.failed


def failing_test(fault, folder):
    plant(fault, ExitStack())
    with redirect_stdout(StringIO()):
        pytest.main(
            [f"tests/{folder}", "-x", "-m", "not long and not cluster", "-p", "no:randomly"], [first := FirstFailure()]
        )
    return first.name


def is_found(fault):
    function = FAULTS[fault][0]
    folders = function.removeprefix("service.").partition(":")[0].split(".")[:-1]
    package = "service/" + "/".join(folders[:2] if folders[0] == "products" else folders)
    if not os.fork():
        name = failing_test(fault, next((path for part, path in ELSEWHERE.items() if part in function), package))
        print(f"{fault}: {name or 'NOT FOUND'}", flush=True)
        os._exit(not name)
    return not os.wait()[1]


if __name__ == "__main__":
    sys.exit(sum(not is_found(fault) for fault in sys.argv[1:] or FAULTS))
