"""The progress bar, on a real pseudo-terminal."""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys

import pytest

ERASE = "\r\x1b[K"
# Each step of this `down` lasts until the test has seen its bar and presses Enter.
PROGRAM = """
import sys
from cluster import command_tree, confirmation, output
from cluster.cli import main
from cluster.commands import local
from kibubu_shared.admin import progress

def down():
    sys.stdin.readline()
    with progress.bar("rows", 4_000) as bar:
        bar.advance(1_000)
        sys.stdin.readline()
        print("a line")
    confirmation.confirm("This stops n1.", yes=False)
    output.result("stopped", node="n1")

local.down.callback, command_tree.BAR_DELAY_S = down, 0
main(prog_name="kibubu")
"""


@pytest.mark.parametrize("form", ["text", "json"])
def test_a_bar_moves_counts_and_makes_way(form: str) -> None:
    def read_until(text: str) -> str:
        screen = ""
        while text not in screen:
            screen += os.read(master, 4_096).decode()
        return screen

    master, terminal = pty.openpty()
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, "down", "-o", form], env=os.environ | {"TERM": "xterm"},
        stdin=terminal, stderr=terminal, stdout=subprocess.PIPE if form == "json" else terminal,
    ) as command:  # fmt: skip
        os.close(terminal)
        try:
            assert "####" in read_until("kibubu down")
            os.write(master, b"\n")
            read_until("[######------------------]  1,000/4,000")
            os.write(master, b"\n")
            screen = read_until("[y/N]:")
            assert f"{ERASE}a line\r\n" in screen
            assert screen.rstrip().endswith("This stops n1.\r\nContinue? [y/N]:")
            os.write(master, b"y\n")
            printed, _ = command.communicate()
            assert json.loads(printed) == {"node": "n1"} if form == "json" else read_until("stopped\r\n")
            assert command.returncode == 0
        finally:
            command.kill()
            os.close(master)
