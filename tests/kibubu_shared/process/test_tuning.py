"""A service's threads do not preempt other work, unless they have another policy or a sandbox forbids the change."""

import os
import subprocess
import sys

import pytest

PACKAGE = """
import os
from kibubu_shared.process.tuning import prepare_if_run_as_program
{before}
prepare_if_run_as_program()
"""
MAIN = """
import os, threading
threading.Thread(target=lambda: print(os.sched_getscheduler(0))).start()
"""
FORBIDDEN = """
def forbid(*_): raise PermissionError
os.sched_setscheduler = forbid
"""


@pytest.mark.parametrize(
    ("arguments", "at_start", "before", "expected"),
    [
        pytest.param(["-m", "service"], os.SCHED_OTHER, "", os.SCHED_BATCH, id="program"),
        pytest.param(["-m", "service"], os.SCHED_IDLE, "", os.SCHED_IDLE, id="other policy"),
        pytest.param(["-m", "service"], os.SCHED_OTHER, FORBIDDEN, os.SCHED_OTHER, id="forbidden"),
        pytest.param(["-c", "import service.__main__"], os.SCHED_OTHER, "", os.SCHED_OTHER, id="library"),
    ],
)
def test_scheduling_policy_of_a_later_thread(tmp_path, arguments, at_start, before, expected):
    (package := tmp_path / "service").mkdir()
    start = f"os.sched_setscheduler(0, {at_start}, os.sched_param(0))"
    (package / "__init__.py").write_text(PACKAGE.format(before=start + before))
    (package / "__main__.py").write_text(MAIN)
    printed = subprocess.run([sys.executable, *arguments], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert int(printed.stdout) == expected
