"""Two outboxes on a real node, each with its own file. The test moves the clock and cuts their calls for the lease."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import grpc
import pytest
from prometheus_client import CollectorRegistry

from kibubu_client import Client, NotAppliedError, TlsFiles
from node.service.limits import OUTBOX_LEASE_S
from tests.service.books import Books, open_books
from tests.ussd_edge.sms.events import WORDS_OF
from ussd_edge.sms.formatting import Style
from ussd_edge.sms.interface import OnPart, Sms, SmsFailedError, ignore
from ussd_edge.sms.metrics import Metrics
from ussd_edge.sms.outbox import OutboxSettings
from ussd_edge.sms.standby import Lease, Standby
from ussd_edge.sms.store import OutboxStore

pytestmark = pytest.mark.timeout(300)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.002)


class Machine:
    """Also its outbox's gateway, and its way to the leader."""

    def __init__(self, books: Books, file: Path) -> None:
        self.books, self.client, self.store = books, books.client("outbox"), OutboxStore(file)
        self.leader: Client | None = self.client  # None = cut off; the feed still comes, as from a follower
        self.sent: list[str] = []
        self.failing: set[str] = set()
        self.gateway_answers = asyncio.Event()
        self.gateway_answers.set()
        self.calls = self.attempts = 0
        self.task: asyncio.Task[None] | None = None

    async def start(self, *, is_alone: bool = False, **start: Any) -> None:
        self.registry, lease = CollectorRegistry(), Lease(self, lambda: self.books.monotonic_s)
        settings, metrics = OutboxSettings(Style(), **start), Metrics(self.registry)
        standby = Standby(self.client, lease, self.store, lambda: self, WORDS_OF, settings, metrics, is_alone=is_alone)
        self.task = asyncio.create_task(standby.run())
        await self.rounds()

    async def stop(self) -> None:
        if self.task is not None:
            self.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self.task

    async def rounds(self) -> None:
        wanted = self.calls + 3
        await until(lambda: self.calls >= wanted)

    async def has_sent(self, ids: list[str], waiting: int = 0) -> None:
        await until(lambda: len(self.sent) >= len(ids) and self.store.waiting == waiting)
        await self.rounds()
        assert sorted(self.sent) == sorted(ids)

    async def cut_off(self) -> None:
        self.leader = None
        await self.rounds()

    @property
    def is_sending(self) -> bool:
        return bool(self.registry.get_sample_value("kibubu_sms_sending_info"))

    def skip_older_nodes(self) -> None: ...

    async def hold_outbox_lease(self, *arguments: Any) -> Any:
        self.calls += 1
        if self.leader is None:
            raise NotAppliedError("cut off")
        self.leader.skip_older_nodes()
        return await self.leader.hold_outbox_lease(*arguments)

    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        self.attempts += 1
        if sms.id in self.failing:
            raise SmsFailedError("busy")
        await self.gateway_answers.wait()
        self.sent.append(sms.id)

    async def close(self) -> None: ...


Pair = tuple[Machine, Machine]


@pytest.fixture
async def books(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Books]:
    for name in ("standby.RENEW_EVERY_S", "outbox.RETRY_S_MAX", "outbox.IDLE_S_MAX"):
        monkeypatch.setattr(f"ussd_edge.sms.{name}", 0.01)
    async with open_books(tmp_path) as made:
        yield made


@pytest.fixture
async def machines(books: Books, tmp_path: Path) -> AsyncIterator[Pair]:
    """The first has run alone before, the second is new."""
    made = Machine(books, tmp_path / "a.sqlite"), Machine(books, tmp_path / "b.sqlite")
    made[0].store.append(1, 0, [])
    yield made
    for machine in reversed(made):
        await machine.stop()
        await machine.client.close()
        machine.store.close()


@pytest.fixture
async def pair(machines: Pair) -> Pair:
    for machine in reversed(machines):
        await machine.start()
    return machines


@pytest.fixture
async def older_leader(books: Books) -> AsyncIterator[Client]:
    """Like a node of 0.1.0, it has no such service."""
    server, own, tls = grpc.aio.server(), books.authority.issue("node", "n2"), books.authority.issue("outbox", "y")
    credentials = grpc.ssl_server_credentials([(own.key.read_bytes(), own.cert.read_bytes())])
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    async with Client([f"127.0.0.1:{port}"], TlsFiles(tls.ca, tls.cert, tls.key)) as client:
        yield client
    await server.stop(None)


async def pay(books: Books, number: int) -> list[str]:
    """The ids of its texts."""
    position = (await books.pay(number)).position
    return [f"{position}.0.payer", f"{position}.0.payee"]


async def test_one_sends_and_an_idle_pair_writes_nothing(books: Books, pair: Pair) -> None:
    a, b = pair
    await a.has_sent(await pay(books, 1))
    position = books.node.store.applied_position
    for _ in range(5):
        books.monotonic_s += OUTBOX_LEASE_S / 2
        await a.rounds()
    assert (books.node.store.applied_position, b.sent, a.is_sending, b.is_sending) == (position, [], True, False)


async def test_a_take_over_loses_no_text_and_repeats_only_the_unreported(books: Books, pair: Pair) -> None:
    a, b = pair
    first, retried = await pay(books, 1)
    a.failing.add(retried)
    reported = [first, *await pay(books, 2)]
    await a.has_sent(reported, waiting=1)
    await a.cut_off()
    unreported = await pay(books, 3)
    await a.has_sent(reported + unreported, waiting=1)

    books.monotonic_s += OUTBOX_LEASE_S
    await b.has_sent([retried, *unreported, *await pay(books, 4)])
    a.failing.clear()
    await a.has_sent(reported + unreported, waiting=3)
    assert (a.is_sending, b.is_sending) == (False, True)

    a.leader = a.client
    await a.rounds()
    await b.stop()
    await a.has_sent(reported + unreported + await pay(books, 5))  # and nothing that still waited in its own file


async def test_one_that_is_stopped_hands_over_at_once_and_nothing_comes_twice(books: Books, pair: Pair) -> None:
    a, b = pair
    a.gateway_answers.clear()
    on_their_way, behind = await pay(books, 1), await pay(books, 2)
    await until(lambda: a.attempts == 2 and a.store.waiting == 4)
    stopping = asyncio.create_task(a.stop())
    await until(lambda: not a.is_sending)
    a.gateway_answers.set()
    await stopping
    await b.has_sent(behind)
    assert sorted(a.sent) == sorted(on_their_way)


async def test_one_that_crashed_goes_on_by_its_own_file(books: Books, machines: Pair) -> None:
    a, _ = machines
    await a.start()
    await a.cut_off()
    await a.has_sent(unreported := await pay(books, 1))
    await a.stop()
    a.leader = a.client
    books.monotonic_s += OUTBOX_LEASE_S
    await a.start()
    await a.has_sent(unreported + await pay(books, 2))


async def test_a_new_one_sends_what_was_paid_since_its_start(books: Books, machines: Pair) -> None:
    _, b = machines
    await pay(books, 1)
    await b.start()
    texts = await pay(books, 2)
    books.monotonic_s += OUTBOX_LEASE_S
    await b.has_sent(texts)


async def test_a_new_one_that_restarts_before_its_first_lease_skips_nothing(books: Books, machines: Pair) -> None:
    _, b = machines
    await pay(books, 1)
    await b.start()
    texts = await pay(books, 2)
    await b.stop()
    texts += await pay(books, 3)
    await b.start()
    assert not b.is_sending
    books.monotonic_s += OUTBOX_LEASE_S
    await b.has_sent(texts + await pay(books, 4))


async def test_a_configured_start_time_replaces_the_first_request(books: Books, machines: Pair) -> None:
    _, b = machines
    await b.start()
    await b.stop()
    paid = await books.pay(1)
    await b.start(from_ns=paid.timestamp_ns + 1)
    books.monotonic_s += OUTBOX_LEASE_S
    await b.has_sent(await pay(books, 2))


async def test_after_a_restore_none_tells_of_what_is_gone(books: Books, pair: Pair) -> None:
    a, b = pair
    await a.has_sent(before := await pay(books, 1))
    for machine in (b, a):
        await machine.stop()
    lost = books.node.store.applied_position + 7
    for machine in pair:
        machine.store.append(lost + 9, 0, [Sms(f"{lost}.0.payee", "254712000002", "You have received", books.now_ns)])
    books.restored()
    await b.start()
    await b.has_sent(await pay(books, 2))
    await a.start()
    await b.stop()
    await a.has_sent(before + await pay(books, 3))


async def test_under_an_older_leader_the_one_that_sent_goes_on(
    books: Books, older_leader: Client, machines: Pair
) -> None:
    a, b = machines
    a.leader = b.leader = older_leader
    await asyncio.gather(a.start(), b.start())
    texts: list[str] = []
    for number, leader in enumerate((older_leader, a.client, older_leader, a.client), 1):
        a.leader = b.leader = leader
        books.node.term += 1
        for _ in range(3):
            await a.rounds()
            books.monotonic_s += OUTBOX_LEASE_S / 2
        texts += await pay(books, number)
        await a.has_sent(texts)
    assert b.sent == []
    await a.stop()
    a.leader = older_leader
    await a.start()
    assert not a.is_sending, "the other may have taken over meanwhile"
    await a.stop()
    await a.start(is_alone=True)
    await a.has_sent(texts + await pay(books, 5))
