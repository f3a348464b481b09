"""Tests `kibubu logs` on log files, and on a host with a stand-in for journalctl."""

from __future__ import annotations

import json
import os
import random
from pathlib import Path

import pytest

from cluster.operations import logs
from cluster.setup.config_files import prepare
from kibubu_shared.admin.layout import Layout
from tests.cluster.command import kibubu
from tests.cluster.host.plans import install, made, run


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    home = Layout(tmp_path, 23_000)
    prepare(home)
    home.log_file("n1").write_text("one\ntwo\nthree\n")
    home.log_file("review").write_bytes(b"\x1b[2J\xff\nunfinished")
    return home


def test_last_lines_are_named_by_service_and_cannot_control_the_terminal(layout: Layout) -> None:
    shown = kibubu(layout, "logs", "-n", 2)
    assert shown == "n1     | two\nn1     | three\nreview | \\x1b[2J\ufffd\nreview | unfinished\n"
    assert kibubu(layout, "logs", "console", "-n", 1) == "unfinished\n"
    assert json.loads(kibubu(layout, "logs", "n1", "-n", 1, "-o", "json")) == {"service": "n1", "line": "three"}


def test_unknown_service_is_refused_with_the_known_ones(layout: Layout) -> None:
    assert "has no log here; these have: n1, review" in kibubu(layout, "logs", "../keys/pin", fails=True)


def test_any_number_of_last_lines_is_found_across_blocks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logs, "_BLOCK_BYTES", 7)
    chance = random.Random(1)
    for _ in range(300):
        lines, count = ["x" * chance.randrange(12) for _ in range(chance.randrange(8))], chance.randrange(10)
        (path := tmp_path / "log").write_text("".join(f"{line}\n" for line in lines))
        found = [line for _, line in logs.lines_of({"a": path}, count, follow=False)]
        assert found == lines[max(0, len(lines) - count) :]


def test_following_yields_whole_lines_also_after_a_rotation(layout: Layout) -> None:
    path = layout.log_file("n1")
    log = logs.LogFile(path, 0)
    for added, expected in (("fo", []), ("ur\nfi", ["four"]), ("ve\n", ["five"])):
        with path.open("a") as file:
            file.write(added)
        assert list(log.new_lines(is_last_read=False)) == expected
    path.write_text("new\n")
    assert list(log.new_lines(is_last_read=False)) == ["new"]
    path.rename(path.with_suffix(".old"))
    assert list(log.new_lines(is_last_read=False)) == []
    path.write_text("a longer file\n")
    assert list(log.new_lines(is_last_read=False)) == ["a longer file"]


def test_host_reads_the_journal_of_its_own_services(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    plan = made(tmp_path / "plan")
    install(plan, "b", tmp_path / "b")
    monkeypatch.setattr("cluster.host.services.ROOT", tmp_path / "b")
    monkeypatch.setattr("cluster.host.services.under", lambda root, path: root / path.relative_to("/"))
    monkeypatch.setattr("cluster.host.bundle.under", lambda root, path: root / path.relative_to("/"))
    (program := tmp_path / "journalctl").write_text('#!/bin/sh\necho "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    assert run("logs", "-f") == "--no-pager --lines=20 --follow --unit=kibubu-node --unit=kibubu-backup\n"
    assert "these have: node, backup" in run("logs", "edge", fails=True)
    assert "run `kibubu logs` there" in run("--cluster", plan.with_name("cluster.toml"), "logs", fails=True)
    program.write_text('#!/bin/sh\necho \'{"SYSLOG_IDENTIFIER": "kibubu-node", "MESSAGE": "hello"}\'\n')
    assert json.loads(run("logs", "-o", "json")) == {"service": "node", "line": "hello"}
    program.write_text('#!/bin/sh\necho "$@" | grep -q -e --all && echo \'{"MESSAGE": [104, 27, 255]}\'\n')
    assert json.loads(run("logs", "-o", "json"))["line"] == "h\x1b\ufffd"
    program.write_text("#!/bin/sh\nexit 1\n")
    assert "journalctl ended with code 1" in run("logs", fails=True)
