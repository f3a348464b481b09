"""What two persons must agree on, by the `kibubu` command on a real cluster, also after a change of leader."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster.operations import lifecycle
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import start_service

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]


@contextlib.contextmanager
def two_persons(kibubu: Callable[..., str], folder: Path) -> Iterator[None]:
    """For a while: the other tests of the cluster are one person."""
    (folder / "two.toml").write_text('documents = ["rates"]\naccounts = ["pin"]\ntransfers = ["issue"]\n')
    (folder / "none.toml").write_text("")
    kibubu("document", "put", "two_persons", folder / "two.toml")
    try:
        yield
    finally:
        told = kibubu("document", "put", "two_persons", folder / "none.toml")
        assert "two_persons all waits for another person" in told
        kibubu("proposal", "approve", proposal_in(told), "--as", "baraka", "--yes")


def proposal_in(said: str) -> str:
    found = re.search(r"proposal ([0-9]{8}-[0-9a-f]{10})\n", said)
    assert found, said
    return found[1]


def test_two_persons_change_a_rate_reset_a_pin_and_issue_money(
    kibubu: Callable[..., str], operator: Caller, cluster: Layout, customer: Callable[..., str], tmp_path: Path
) -> None:
    payer, payee = customer(), customer()
    with two_persons(kibubu, tmp_path):
        _change(kibubu, operator, cluster, payer, payee, tmp_path)


def _change(
    kibubu: Callable[..., str], operator: Caller, cluster: Layout, payer: str, payee: str, tmp_path: Path
) -> None:
    (tmp_path / "rate.toml").write_text('rate = "30"\nvalid_s = 300\n')
    rate = proposal_in(kibubu("document", "put", "rates", tmp_path / "rate.toml", "--key", "KES/TZS", "--as", "amina"))
    pin = proposal_in(kibubu("account", "reset-pin", payer, "--pin", "7531"))
    money = proposal_in(kibubu("transfer", "system:KES/issuance", payee, "500", "--as", "amina"))
    assert "there is no rates KES/TZS" in kibubu("document", "show", "rates", "KES/TZS", fails=True)
    assert "10,000.00" in kibubu("balance", payee)
    leader = find_leader(operator, cluster)
    processes.kill(cluster.pid_file(leader))
    listed = kibubu("proposal", "list")
    assert all(one in listed for one in (rate, pin, money))
    assert '+rate = "30"' in kibubu("proposal", "show", rate)
    assert "must be approved by another person" in kibubu(
        "proposal", "approve", rate, "--as", "amina", "--yes", fails=True
    )
    for one in (rate, money):
        assert "approved by baraka" in kibubu("proposal", "approve", one, "--as", "baraka", "--yes")
    assert "refused by baraka" in kibubu("proposal", "refuse", pin, "--as", "baraka")
    assert "refused by baraka already" in kibubu("proposal", "approve", pin, "--as", "chichi", "--yes", fails=True)
    start_service(cluster, leader)
    assert kibubu("document", "show", "rates", "KES/TZS") == 'rate = "30"\nvalid_s = 300\n'
    assert "amina and baraka" in kibubu("document", "list", "rates")
    assert "10,500.00" in kibubu("balance", payee)
    assert "ok: KES 100.00" in kibubu("pay", "send", payer, payee, "100", "--pin", DEMO_PIN, "--yes")
    lifecycle.up(cluster, lambda _: None)  # what was issued and set before needs nobody when it comes again
