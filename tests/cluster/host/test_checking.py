"""`kibubu host check` finds what was planted on a host, and `host use` refuses a release that cannot run there."""

from __future__ import annotations

import dataclasses
import json
import socket
import sys
import time
from email.utils import formatdate
from pathlib import Path
from subprocess import PIPE, Popen
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.host import checking, releases
from cluster.host.bundle import Manifest
from cluster.host.checking import OK, PROBLEM, WARNING
from cluster.host.services import NODE
from kibubu_shared.admin.layout import free_port_base
from kibubu_shared.process import extras
from tests.cluster.host.plans import PLAN, install, made, run

MANIFEST = Manifest(1, "kibubu-ug", "", "a", {"a": "a.example.org"}, {"b": "b.example.org:7113"}, [], {})


def release(root: Path, version: str, script: str) -> None:
    python = root / "opt/kibubu" / version / "bin/python"
    python.parent.mkdir(parents=True)
    python.write_text(f"#!/bin/sh\n{script}\n")
    python.chmod(0o755)


def test_a_good_host_passes_and_each_fault_comes_with_its_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checking, "metrics_at", lambda address: None)
    port, root = free_port_base(), tmp_path / "front"
    text = PLAN + f'edge.listen = {{http = "127.0.7.4:{port}", metrics = "127.0.7.4:{port + 1}"}}\n'
    install(made(tmp_path / "plan", text), "front", root)
    release(root, "current", f'exec "{sys.executable}" "$@"')
    run("host", "check", "--root", root)
    install(made(tmp_path / "plan", text + 'edge.default_language = "xx"'), "front", root)
    edge = root / "etc/kibubu/edge"
    (edge / "session.key").chmod(0o644)
    (edge / "ca.key").touch()
    (settings := edge.with_name("backup.env")).touch()
    settings.chmod(0o644)
    (tmp_path / "plan/certificates/edge-a.key").replace(edge / "tls.key")
    with socket.create_server(("127.0.7.4", port)):
        lines = run("host", "check", "--root", root, fails=True).splitlines()
    open_files = ("session.key is open to other users", "backup.env is open to other users")
    for fault in ("another program listens", "is not the key", *open_files, "ca.key", "default_language"):
        (at,) = (at for at, line in enumerate(lines) if fault in line)
        assert lines[at].startswith(PROBLEM)
        assert "->" in lines[at + 1]


def test_the_limits_of_a_disk(tmp_path: Path) -> None:
    times_ms = (checking.SYNC_MS_GOOD, checking.SYNC_MS_GOOD + 1, checking.SYNC_MS_MAX, checking.SYNC_MS_MAX + 1)
    assert [checking.check_sync(tmp_path, one).level for one in times_ms] == [OK, WARNING, WARNING, PROBLEM]
    sizes = (checking.ROOM_BYTES_GOOD, checking.ROOM_BYTES_GOOD - 1, 1 << 20, (1 << 20) - 1)
    assert [checking.check_room(tmp_path, one, 1).level for one in sizes] == [OK, WARNING, WARNING, PROBLEM]
    assert checking.check_disk(tmp_path, 1 << 40)[0].level == PROBLEM
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("is_synchronised", "ahead_s", "level"),
    [(True, 0, OK), (False, 0, WARNING), (True, 90, PROBLEM), (True, -90, PROBLEM)],
)
def test_clocks(monkeypatch: pytest.MonkeyPatch, is_synchronised: bool, ahead_s: int, level: str) -> None:
    monkeypatch.setattr(checking, "is_synchronised", lambda: is_synchronised)
    monkeypatch.setattr(checking, "metrics_at", lambda address: ("", formatdate(time.time() + ahead_s, usegmt=True)))
    assert [finding.level for finding in checking.check_clock(MANIFEST)] == [level]
    assert "made the bundle" in str(checking.check_clock(replace(MANIFEST, create_time_ns=time.time_ns() + 90 * 10**9)))


@pytest.mark.parametrize(("address", "level"), [("192.0.2.1", OK), ("127.0.1.1", PROBLEM), ("", PROBLEM)])
def test_names(monkeypatch: pytest.MonkeyPatch, address: str, level: str) -> None:
    def resolve(*_: Any, **__: Any) -> list[Any]:
        if not address:
            raise socket.gaierror
        return [(0, 0, 0, "", (address, 0))]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    assert [finding.level for finding in checking.check_names(MANIFEST)] == [level]


def test_the_link_moves_only_to_a_release_that_can_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(made(tmp_path / "plan"), "b", tmp_path)
    monkeypatch.setattr(releases, "metrics_at", lambda address: ("kibubu_rules_version 3.0\n", ""))
    for version, answer in {"good": [{}, 3], "old": [{}, 2], "strict": [{"node": "log: unknown"}, 3]}.items():
        release(tmp_path, version, f"echo '{json.dumps(answer)}'")
    run("host", "use", "good", "--root", tmp_path)
    for version, reason in {"old": "version 3 is in force", "strict": "log: unknown", "current": "VERSION"}.items():
        assert reason in run("host", "use", version, "--root", tmp_path, fails=True)
    assert (tmp_path / "opt/kibubu/current").readlink() == Path("good")


@pytest.mark.parametrize(
    ("status", "warning"), [(0, ""), (1, "the services will compile their kernels when they start: full")]
)
def test_a_release_compiles_its_kernels_before_it_is_used(tmp_path, monkeypatch, status, warning) -> None:
    install(made(tmp_path / "plan"), "b", tmp_path)
    monkeypatch.setattr(releases, "metrics_at", lambda address: ("kibubu_rules_version 3.0\n", ""))
    compiles = f"ls {tmp_path}/opt/kibubu > {tmp_path}/seen; echo full >&2; exit {status}"
    release(tmp_path, "new", f"if [ \"$2\" = cluster.kernels ]; then {compiles}; fi; echo '[{{}}, 3]'")
    (packages := tmp_path / "opt/kibubu/new/lib/python3.11/site-packages/cluster").mkdir(parents=True)
    (packages / "kernels.py").touch()
    assert releases.use("new", tmp_path) == warning
    assert (tmp_path / "seen").read_text() == "new\n"
    assert (tmp_path / "opt/kibubu/current").readlink() == Path("new")


def test_a_port_may_be_held_by_its_own_service(tmp_path: Path) -> None:
    (tmp_path / "listener.py").write_text(
        "import socket, sys\n"
        "server = socket.create_server(('127.0.0.1', 0))\n"
        "print(server.getsockname()[1], flush=True)\n"
        "sys.stdin.read()\n"
    )
    with Popen([sys.executable, "-m", "listener"], cwd=tmp_path, stdin=PIPE, stdout=PIPE) as process:
        assert process.stdout is not None
        address = f"127.0.0.1:{int(process.stdout.readline())}"
        assert not checking.check_port(dataclasses.replace(NODE, module="listener"), address)
        assert checking.check_port(NODE, address)


def test_a_missing_extra_is_reported_with_the_command_that_installs_it(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(releases, "examine", lambda *_: ({}, None))
    monkeypatch.setitem(extras.LIBRARIES, "node", ("lmdb", "absent-library"))
    (finding,) = checking._program([NODE], tmp_path)
    assert (finding.level, finding.text) == (PROBLEM, "node lacks absent-library")
    assert finding.remedy == "this needs the extra [node]; install it in the checkout: make setup"
