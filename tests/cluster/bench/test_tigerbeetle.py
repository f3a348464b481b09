"""TigerBeetle as a peer, as far as it goes without its server: the real client library in its echo mode, a ledger in
memory that speaks its types, and scripts in the place of the binary. KIBUBU_TIGERBEETLE=PATH runs a real one."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from functools import partial
from importlib import metadata
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner
from tigerbeetle import bindings as tb

from cluster.bench import tigerbeetle
from cluster.bench.load import TransferFeed
from cluster.bench.peer_run import SETTINGS, TIGERBEETLE, ratios
from cluster.bench.peers import PeerError
from cluster.bench.tigerbeetle import EVENTS_MAX, SESSIONS_MAX, NativeSession, RequestBatcher, packed
from cluster.bench.workloads import Workload
from cluster.cli import main
from kibubu_client.records import TRANSFER
from tests.cluster.bench.conftest import Make
from tests.cluster.bench.stand_in import StandIn, events_in
from tests.cluster.bench.test_command import bench

CLIENT = metadata.version("tigerbeetle")
REAL = os.environ.get("KIBUBU_TIGERBEETLE", "")
LISTENS = """
import socket, time
addresses, number = sys.argv[2].partition("=")[2].split(","), int(sys.argv[3].rpartition("_")[2][0])
server = socket.create_server(("127.0.0.1", int(addresses[number].partition(":")[2])))
time.sleep(120)
"""


def binary(folder: Path, **commands: str) -> Path:
    """Notes each call, and runs the Python text under its first argument."""
    commands = {"version": f"print('TigerBeetle version {CLIENT}+abcdef0')", "format": "", "start": LISTENS} | commands
    path = folder / "tigerbeetle"
    path.write_text(
        f"#!{sys.executable} -S\nimport sys\nprint(*sys.argv[1:], file=open(sys.argv[0] + '.calls', 'a'), flush=True)\n"
        f"exec({commands!r}[sys.argv[1]])\n",
        encoding="utf-8",
    )
    path.chmod(0o755)
    return path


@pytest.fixture
def needs_client() -> None:
    async def begin() -> None:
        NativeSession(1, "127.0.0.1:1", tb.tb_client_init_echo).close()  # an echo connects to nobody

    try:
        asyncio.run(begin())
    except PeerError as error:
        pytest.skip(str(error))


@pytest.mark.parametrize(
    ("version", "told"),
    [
        ("print('Python 3')", "is not TigerBeetle: asked for its version, it says 'Python 3'"),
        ("sys.exit('illegal instruction')", "version: ended with 1: illegal instruction"),
        (
            "print('TigerBeetle version 0.9.99')",
            f"is TigerBeetle 0.9.99, and its client here needs {CLIENT} or a later",
        ),
    ],
)
def test_a_wrong_binary_is_refused_before_anything_starts(tmp_path: Path, version: str, told: str) -> None:
    code, output = bench(tmp_path, "--peer", f"tigerbeetle={binary(tmp_path, version=version)}")
    assert code != 0
    assert told in output


def test_a_binary_that_is_missing_no_program_or_mute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "cannot be run: No such file" in bench(tmp_path, "--peer", f"tigerbeetle={tmp_path / 'absent'}")[1]
    assert "cannot be run: Permission denied" in bench(tmp_path, "--peer", f"tigerbeetle={tmp_path}")[1]
    assert tigerbeetle.release_of(binary(tmp_path)) == CLIENT
    monkeypatch.setattr(tigerbeetle, "VERSION_WAIT_S", 0.05)
    with pytest.raises(PeerError, match=r"version: did not end within 0\.05 s"):
        tigerbeetle.release_of(binary(tmp_path, version="import time; time.sleep(120)"))


def test_three_replicas_are_formatted_started_watched_and_stopped(tmp_path: Path) -> None:
    folder = tmp_path / "peer"
    with tigerbeetle.running_replicas(binary(tmp_path), folder) as started:
        running = tigerbeetle.TigerBeetle(CLIENT, started, tigerbeetle.PeerLedger(StandIn, 2))
        watched = running.watched()
        assert [role for role, _ in watched] == ["leader", "followers", "followers"]
        assert os.getsid(0) not in [os.getsid(process.pid) for _, process in watched]
        started.children[2].kill()
        started.children[2].wait()
        with pytest.raises(PeerError, match=r"replica 2 ended with -9 \(each takes gigabytes"):
            running.check(0)
    files = list(enumerate(folder / f"25_{number}.tigerbeetle" for number in range(3)))
    assert sorted((tmp_path / "tigerbeetle.calls").read_text(encoding="utf-8").splitlines()) == [
        *(f"format --cluster=25 --replica={number} --replica-count=3 {file}" for number, file in files),
        *(f"start --addresses={started.addresses} {file}" for _, file in files),
    ]
    assert not any(process.is_running() for _, process in watched)
    assert not folder.exists()


@pytest.mark.parametrize(
    ("commands", "listen_s", "told"),
    [
        ({"format": "sys.exit('no direct IO')"}, 60, "format: ended with 1: no direct IO"),
        ({"start": "sys.exit('no io_uring')"}, 60, "ended with 1:\nno io_uring"),
        ({"start": "import time; time.sleep(120)"}, 0, "does not listen on 127.0.0.1:"),
    ],
)
def test_replicas_that_fail_are_told_in_their_own_words(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, commands: dict[str, str], listen_s: float, told: str
) -> None:
    monkeypatch.setattr(tigerbeetle, "LISTEN_WAIT_S", listen_s)
    with (
        pytest.raises(PeerError, match=told),
        tigerbeetle.running_replicas(binary(tmp_path, **commands), tmp_path / "p"),
    ):
        pass
    assert not (tmp_path / "p").exists()


@pytest.mark.usefixtures("needs_client")
def test_replicas_that_never_answer_end_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tigerbeetle, "ANSWER_WAIT_S", 0.1)
    with (
        pytest.raises(PeerError, match="not answered"),
        tigerbeetle.running_tigerbeetle(binary(tmp_path), CLIENT, tmp_path / "p", 2),
    ):
        pass


@pytest.mark.usefixtures("needs_client")
async def test_the_real_library_carries_packed_records_and_refuses_too_many() -> None:
    session = NativeSession(1, "127.0.0.1:1", tb.tb_client_init_echo)
    sent = [TransferFeed([1, 2, 3], count, pack=packed).take() for count in (1, 10, EVENTS_MAX)]
    assert await asyncio.gather(*(session.ask(tb.Operation.CREATE_TRANSFERS, one) for one in sent)) == sent
    with pytest.raises(PeerError, match="too_much_data"):
        await session.ask(tb.Operation.CREATE_TRANSFERS, sent[-1] * 2)
    session.close()
    with pytest.raises(PeerError, match="is closed"):
        await session.ask(tb.Operation.CREATE_TRANSFERS, sent[0])


def test_the_peer_gets_the_same_transfers() -> None:
    ours = np.frombuffer(TransferFeed([1, 2, 3], 20, scored=True).take(), TRANSFER)
    names = ["id_hi", "id_lo", "debit_account", "credit_account", "amount_minor", "ledger", "code"]
    assert events_in(packed(ours), tb.CTransfer) == [
        tb.Transfer(high << 64 | low, debit, credit, amount, ledger=ledger, code=code)
        for high, low, debit, credit, amount, ledger, code in ours[names].tolist()
    ]


def opened(accounts: int = 5) -> tuple[StandIn, tigerbeetle.PeerLedger]:
    ledger = StandIn()
    books = tigerbeetle.PeerLedger(lambda: ledger, accounts)
    books.open()
    return ledger, books


def test_calls_of_one_turn_are_joined_as_far_as_a_request_holds_them() -> None:
    ledger, _ = opened()
    half, one = (TransferFeed([1, 2], count, pack=packed).take for count in (EVENTS_MAX // 2, 1))

    async def create(*calls: bytes) -> list[bytes]:
        return await asyncio.gather(*map(RequestBatcher(ledger).create, calls))

    assert [len(one) // 16 for one in asyncio.run(create(half(), half(), one()))] == [EVENTS_MAX // 2] * 2 + [1]
    answers = asyncio.run(create(same := one(), same, one()))
    assert [events_in(each, tb.CCreateTransferResult)[0].status.name for each in answers] == [
        "CREATED",
        "EXISTS",
        "CREATED",
    ]
    assert ledger.requests[1:] == [EVENTS_MAX, 1, 3]


async def _work(books: tigerbeetle.PeerLedger, batch: int, clients: int) -> int:
    load = books.load(Workload("transfers", batch, clients))
    assert "session" in await load.take_quickest_way(0.005)
    return (await load.run(0.02)).done


def test_each_balance_is_held_against_what_was_sent() -> None:
    ledger, books = opened()
    done = sum(asyncio.run(_work(books, batch, clients)) for batch, clients in ((1, 1), (1, 8), (10, 2)))
    moved = len(ledger.transfers) - 5
    assert f"{moved:,} transfers; debits and credits of each of 5 accounts agree" in books.check(done)
    with pytest.raises(PeerError, match="books are wrong: 0 accounts differ"):
        books.check(moved + 1)
    ledger.accounts[1].credits_posted += 1  # The sums still agree.
    ledger.accounts[2].credits_posted -= 1
    with pytest.raises(PeerError, match="books are wrong: 2 accounts differ"):
        books.check(done)
    del ledger.accounts[3]
    with pytest.raises(PeerError, match="it has 4 of 5 accounts"):
        books.check(done)


@pytest.mark.parametrize("batch", [1, 10])
def test_a_refusal_is_never_counted_as_done(batch: int) -> None:
    ledger, books = opened()
    for account in ledger.accounts.values():
        account.credits_posted = 0
    with pytest.raises(PeerError, match=f"refused {batch} of {batch}"):
        asyncio.run(books.load(Workload("transfers", batch, 1)).run(60))


@pytest.mark.parametrize(
    ("clients", "sessions"), [(1, 1), (SESSIONS_MAX, SESSIONS_MAX), (SESSIONS_MAX + 1, SESSIONS_MAX)]
)
def test_sessions(clients: int, sessions: int) -> None:
    made: list[None] = []
    tigerbeetle.PeerLedger(partial(made.append, None), 2).load(Workload("transfers", 1, clients))
    assert len(made) == sessions


def test_each_batch_has_a_ratio_and_its_target(measured: Make) -> None:
    assert {one.batch for one in SETTINGS[TIGERBEETLE]} == {1, 10, 100, 1_000, 8_000}
    (ratio,) = ratios([measured(Workload("transfers", 10, 2), 400), measured(Workload(TIGERBEETLE, 10, 2), 200)], 1)
    assert "kibubu / tigerbeetle, transfers batch 10 clients 2: 2.00 of its speed (target: 3)" in ratio.line()


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(900)
@pytest.mark.skipif(not REAL, reason="KIBUBU_TIGERBEETLE names no binary")
def test_with_a_real_server(tmp_path: Path) -> None:
    arguments = ["--peer", f"tigerbeetle={REAL}", "--seconds", "0.5", "--repeats", "1", "--output", str(tmp_path)]
    result = CliRunner().invoke(main, ["bench", *arguments], env={"KIBUBU_HOME": str(tmp_path / "home")})
    assert result.exit_code == 0, result.output
    assert "debits and credits of each of 10,000 accounts agree" in result.output
    (file,) = tmp_path.glob("bench-*.json")
    found = json.loads(file.read_bytes())["peer"]
    assert [one["per_second"] > 0 for one in found] == [True] * len(SETTINGS[TIGERBEETLE])
