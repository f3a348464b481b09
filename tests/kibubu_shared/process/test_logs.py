"""A real process's stderr: one line for each event, whatever the event holds."""

from __future__ import annotations

import json
import logging
import os
import subprocess
import sys
from pathlib import Path

import pytest

from kibubu_shared.admin.layout import PROJECT_ROOT
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.logs import CAUSES_MAX, TextLines
from kibubu_shared.process.observability import start_observability
from kibubu_shared.process.settings import TRACED_ONE_IN_MAX

TYPED = "Ngũgĩ\nERROR forged\r\x1b[2J\u2028end"
PROGRAM = """
import asyncio, logging, pathlib, sys, threading, warnings
from kibubu_shared.process.logs import log_refusal
from kibubu_shared.process.observability import start_observability

def fail(phone="0712000001"):
    raise ValueError(phone)

async def task():
    fail()

async def main():
    asyncio.get_running_loop().call_soon(fail, "0712000001")
    asyncio.create_task(task())
    await asyncio.sleep(0)

start_observability("edge", pathlib.Path(sys.argv[1]))
print("opentelemetry" in sys.modules)
logging.info("%s", sys.argv[2])
logging.info("%d", "0712000001")
warnings.warn("two\\nlines")
thread = threading.Thread(target=fail)
thread.start()
thread.join()
asyncio.run(main())
log_refusal("edge", OSError("no\\nroom"))
fail()
"""


@pytest.mark.parametrize("form", ["text", "json"])
def test_eight_events_are_eight_lines_and_no_error_is_quoted(tmp_path: Path, form: str) -> None:
    (tmp_path / "file").write_text(f'[log]\nformat = "{form}"\npayments = true', encoding="utf-8")
    command = [sys.executable, "-c", PROGRAM, tmp_path / "file", TYPED]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=PROJECT_ROOT)
    lines = done.stderr.splitlines()
    assert (done.returncode, done.stdout, len(lines)) == (1, "False\n", 8), done.stderr
    assert all(line.isprintable() and "0712" not in line for line in lines)
    assert sum("ValueError < <string>:7 fail" in line for line in lines) == 4
    if form == "json":
        first, *_ = map(json.loads, lines)
        assert (first["message"], first["service"], first["level"]) == (TYPED, "edge", "info")
    else:
        assert lines[0].endswith(r" INFO root Ngũgĩ\nERROR forged\r\x1b[2J\u2028end")


@pytest.mark.parametrize("form", ["text", "json"])
@pytest.mark.parametrize("is_redirected", [False, True])
def test_lines_carry_their_priority_only_to_the_journal(tmp_path: Path, form: str, is_redirected: bool) -> None:
    (tmp_path / "file").write_text(f'[log]\nformat = "{form}"', encoding="utf-8")
    with (tmp_path / "stderr").open("w") as stderr:
        journal = os.stat(tmp_path if is_redirected else stderr.fileno())  # noqa: PTH116
        environment = os.environ | {"JOURNAL_STREAM": f"{journal.st_dev}:{journal.st_ino}"}
        command = [sys.executable, "-c", PROGRAM, tmp_path / "file", "hello"]
        subprocess.run(command, stderr=stderr, env=environment, check=False, cwd=PROJECT_ROOT)
    prefixes = [line[:3] for line in (tmp_path / "stderr").read_text().splitlines() if line.startswith("<")]
    assert prefixes == ([] if is_redirected else ["<6>", "<3>", "<4>", "<3>", "<3>", "<3>", "<2>", "<2>"])


def test_a_circle_of_causes_ends() -> None:
    error = KeyError()
    error.__cause__ = error
    line = TextLines().format(logging.makeLogRecord({"exc_info": (KeyError, error, None), "name": "kibubu"}))
    assert line.count("KeyError") == CAUSES_MAX


@pytest.mark.parametrize(
    ("text", "rule"),
    [
        ('log.format = "xml"', "log.format: must be one of text, json"),
        ('traces.url = "amina:secret@collector"', "traces.url: must be an http or https URL$"),
        (f"traces.one_in = {TRACED_ONE_IN_MAX + 1}", "traces.one_in: must be 1 to"),
        ('traces.address = "collector"', "traces.address: unknown"),
    ],
)
def test_a_wrong_setting_is_named(tmp_path: Path, text: str, rule: str) -> None:
    (tmp_path / "file").write_text(text, encoding="utf-8")
    with pytest.raises(ConfigError, match=rule):
        start_observability("edge", tmp_path / "file")
