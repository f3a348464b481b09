"""History moves by age, and by `kibubu archive` over real gRPC."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import closing, nullcontext
from pathlib import Path

import grpc
import pytest
from click.testing import CliRunner
from kibubu.admin.v1 import admin_pb2

from cluster.cli import main
from cluster.operations.archive import Archives
from kibubu_shared.admin.calls import Caller
from kibubu_shared.process import extras
from kibubu_shared.process.config import ConfigError
from node.jobs import storage_maintenance
from node.jobs.storage_maintenance import Archiver
from tests.service.served import running
from tests.service.test_export import Served
from tests.storage.archive.moved import files_of, in_lmdb, move, oldest_file, three_days


@pytest.fixture
async def served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Served]:
    monkeypatch.setattr(storage_maintenance, "REST_PER_WORK", 0)
    async with running(Served(tmp_path)) as made:
        three_days(made.node)
        address = f"127.0.0.1:{made._port}"
        with Caller([address], made._authority.issue("operator", "amina")) as caller:
            archives = Archives(caller, {"n1": address})
            monkeypatch.setattr("cluster.commands.archive._archives", lambda person: nullcontext(archives))
            yield made


async def archive(*arguments: str, exit_code: int = 0) -> str:
    result = await asyncio.to_thread(CliRunner().invoke, main, ["archive", *arguments])
    assert result.exit_code == exit_code, result.output
    return result.output


@pytest.mark.parametrize(("after_days", "days"), [(0, set()), (2, set()), (1, {"2026-11-24"})])
async def test_whole_days_move_once_they_are_old_enough(served: Served, after_days: int, days: set[str]) -> None:
    with closing(Archiver(served.node.store, after_days)) as archiver:
        await archiver.poll()
    assert {name.partition("-")[2][:10] for name in files_of(served.node.store)} == days


async def test_a_move_by_age_that_fails_is_a_problem(served: Served) -> None:
    with closing(Archiver(served.node.store, 1, reserve_bytes=1 << 60)) as archiver:
        await archiver.poll()
        assert "too little free space" in archiver.state().problems[0]
        assert [metric.samples[0].value for metric in archiver.collect()] == [1]


async def test_the_command_asks_first_and_may_be_repeated(served: Served) -> None:
    assert "either --before DAY or --all" in await archive("move", "--yes", exit_code=2)
    assert "cannot be moved back" in await archive("move", "--all", exit_code=2)
    assert "n1: no archive" in await archive("status")
    for _ in range(2):
        assert "n1: 3 files" in await archive("move", "--before", "2026-11-25", "--yes")
    state = json.loads(await archive("move", "--all", "--yes", "--output", "json"))["nodes"]["n1"]
    store = served.node.store
    assert (state["last_position"], in_lmdb(store)) == (store.applied_position - 1, 1)
    assert (state["files"], state["files_bytes"]) == (9, sum(map(len, files_of(store).values())))


async def test_without_the_extra_nothing_moves_and_no_node_starts_that_needs_it(served: Served, monkeypatch) -> None:
    store = served.node.store
    with monkeypatch.context() as patched:
        patched.setitem(extras.LIBRARIES, "archive", ("not-installed",))
        assert "needs the extra [archive]" in await archive("move", "--all", "--yes", exit_code=1)
        assert not files_of(store)
        Archiver(store).close()
        with pytest.raises(ConfigError, match=r"needs the extra \[archive\]"):
            Archiver(store, after_days=30)
    move(store)
    monkeypatch.setitem(extras.LIBRARIES, "archive", ("not-installed",))
    with pytest.raises(ConfigError, match=r"needs the extra \[archive\]"):
        Archiver(store)


async def test_check_and_verify_name_every_missing_file(served: Served) -> None:
    move(served.node.store)
    await archive("check")
    stub, paths = served.stub("operator"), [oldest_file(served.node.store, one) for one in ("entries", "payments")]
    for path in paths:
        path.unlink()
    printed, proof = await archive("check", exit_code=1), await stub.Verify(admin_pb2.VerifyRequest())
    for path in paths:
        assert f"PROBLEM {path} is missing" in printed
        assert f"{path} is missing" in proof.problems
    with pytest.raises(grpc.aio.AioRpcError, match="cannot read an archive file"):
        await stub.GetStateHash(admin_pb2.GetStateHashRequest(position=1))


async def test_a_bad_request_moves_nothing(served: Served) -> None:
    stub, applied = served.stub("operator"), served.node.store.applied_position
    for time_ns, position, field in (
        (0, applied, "time_ns"),
        (1 << 62, 0, "position"),
        (1 << 62, applied + 1, "position"),
    ):
        with pytest.raises(grpc.aio.AioRpcError, match=f"before_{field}: must be"):
            await stub.MoveToArchive(admin_pb2.MoveToArchiveRequest(before_time_ns=time_ns, before_position=position))
    assert not files_of(served.node.store)
