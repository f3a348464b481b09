"""Outboxes that share the work on a real node. The two phones of these payments are in different shards."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry

from kibubu_client import TlsFiles
from node.service.limits import OUTBOX_HEARD_S, OUTBOX_LEASE_S
from tests.service.books import Books
from tests.ussd_edge.sms.events import WORDS_OF
from tests.ussd_edge.sms.test_standby import Machine, books, pay, until  # noqa: F401
from ussd_edge.sms.__main__ import serve
from ussd_edge.sms.config import SmsConfig
from ussd_edge.sms.formatting import Style
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.metrics import Metrics, SmsOutcomeLog
from ussd_edge.sms.outbox import OutboxSettings
from ussd_edge.sms.standby import Lease, Standby, run_shards

pytestmark = pytest.mark.timeout(300)


class Host(Machine):
    def __init__(self, books: Books, file: Path) -> None:  # noqa: F811
        super().__init__(books, file)
        self.file, self.log = file, SmsOutcomeLog()
        self.log.open(file.with_suffix(".texts"))

    async def run(self, count: int) -> None:
        self.registry, self.leader = CollectorRegistry(), self.client
        standby = partial(
            Standby, self.client, make_gateway=lambda: self, words_of=WORDS_OF, settings=OutboxSettings(Style()),
            metrics=Metrics(self.registry, self.log, count),
        )  # fmt: skip
        lease = partial(Lease, self, lambda: self.books.monotonic_s)
        self.task = asyncio.create_task(run_shards(count, self.file, self.store, lease, standby))
        await self.rounds()

    async def run_without_standby(self) -> None:
        tls, settings = self.books.authority.issue("outbox", "x"), OutboxSettings(Style())
        config = SmsConfig(
            ("", 0), TlsFiles(tls.ca, tls.cert, tls.key), (self.books.address,), self.file, settings, lambda _: self
        )
        self.task = asyncio.create_task(serve(config, self.store, Metrics(CollectorRegistry(), self.log)))

    def value(self, name: str) -> float | None:
        return self.registry.get_sample_value(f"kibubu_sms_{name}")

    async def die(self) -> None:
        """It reports nothing more, and gives up no lease."""
        self.leader = None
        with mock.patch("ussd_edge.sms.standby.DRAIN_S_MAX", 0):
            await self.stop()

    async def dispose(self) -> None:
        await self.stop()
        await self.client.close()
        self.store.close()
        self.log.close()


@pytest.fixture
async def hosts(books: Books, tmp_path: Path) -> AsyncIterator[tuple[Host, Host]]:  # noqa: F811
    """The first has run alone before, the second is new."""
    made = Host(books, tmp_path / "a.sqlite"), Host(books, tmp_path / "b.sqlite")
    made[0].store.append(1, 0, [])
    yield made
    for host in made:
        await host.dispose()


async def in_time(books: Books, condition: Callable[[], object], *alive: Host) -> None:  # noqa: F811
    """Lets the clock run, no faster than these renew their leases."""
    for _ in range(int(30 * OUTBOX_LEASE_S)):
        for host in 4 * alive:
            await host.rounds()
        if condition():
            return
        books.monotonic_s += OUTBOX_HEARD_S / 3
    raise AssertionError([host.sent for host in alive])


async def test_two_share_the_work_and_one_does_all_once_the_other_is_dead(books: Books, hosts) -> None:  # noqa: F811
    a, b = hosts
    await a.run(2)
    await in_time(books, lambda: a.value("sending_info") == 1, a)
    await b.run(2)
    await in_time(books, lambda: a.value("sending_info") == b.value("sending_info") == 0.5, a, b)
    first = await pay(books, 1)
    await in_time(books, lambda: len(a.sent) == len(b.sent) == 1, a, b)
    assert sorted(a.sent + b.sent) == sorted(first)
    event = f"event={first[0].rpartition('.')[0]}"
    assert [[row[0] for row in json.loads(host.log.page(event))] for host in hosts] == [a.sent, b.sent]

    b.gateway_answers.clear()
    later = [*await pay(books, 2), *await pay(books, 3)]
    await in_time(books, lambda: b.value("queue_length") == 2 and len(a.sent) == 3, a, b)
    b.failing.update(later)
    await b.die()
    await in_time(books, lambda: len(a.sent) == 5, a)
    party = b.sent[0].rpartition(".")[2]
    assert a.sent[3:] == [one for one in later if one.endswith(party)]
    assert sorted(a.sent + b.sent) == sorted(first + later)


@pytest.mark.parametrize("counts", [(1, 2, 3, 2, 1), (3, 1, 3)])
async def test_no_text_is_lost_or_repeated_when_the_number_of_shards_changes(
    books: Books, hosts, counts: tuple[int, ...], monkeypatch: pytest.MonkeyPatch  # noqa: F811
) -> None:  # fmt: skip
    """The hosts take turns, so each finds its own files behind. Each leaves a text to the next."""
    monkeypatch.setattr("node.outputs.feed.events.FEED_EVENTS_IN_PAGE_MAX", 1)
    owed: list[str] = []
    for turn, count in enumerate(counts):
        host = hosts[turn % 2]
        owed += await pay(books, 2 * turn + 1)
        host.failing = {owed[-1 - turn % 2]}
        owed += await pay(books, 2 * turn + 2)
        await host.run(count)
        await in_time(books, lambda owed=owed: len(hosts[0].sent + hosts[1].sent) >= len(owed) - 1, host)
        await in_time(books, lambda host=host: host.value("sending_info") == 1, host)
        await host.stop()
        assert sorted([*hosts[0].sent, *hosts[1].sent, *host.failing]) == sorted(owed)


async def test_what_waits_in_the_file_of_one_that_ran_alone_is_sent_by_the_shards(books: Books, hosts) -> None:  # noqa: F811
    a, b = hosts
    _, waiting = await pay(books, 1)
    a.store.append(books.node.store.applied_position + 1, 0, [Sms(waiting, "254712000002", "x", books.now_ns)])
    unread = await pay(books, 2)
    await b.run(2)
    await a.run(2)
    await in_time(books, lambda: a.value("sending_info") == b.value("sending_info") == 0.5, a, b)
    await until(lambda: len(a.sent + b.sent) >= 3)
    assert sorted(a.sent + b.sent) == sorted([waiting, *unread])


@pytest.mark.parametrize("counts", [(1, 1), (1, 2), (2, 2), (3, 2)])
async def test_a_later_outbox_sends_what_was_paid_since_the_first_one_started(
    books: Books, hosts, tmp_path: Path, counts: tuple[int, int]  # noqa: F811
) -> None:  # fmt: skip
    _, first = hosts
    await pay(books, 1)
    await first.run(counts[0])
    for _ in range(counts[0]):  # The shards call at once, so the first rounds may not have ended yet.
        await first.rounds()
    await first.die()
    owed = await pay(books, 2)
    later = Host(books, tmp_path / "c.sqlite")
    try:
        await later.run(counts[1])
        owed += await pay(books, 3)
        await in_time(books, lambda: len(later.sent) >= len(owed), later)
        assert (first.sent, sorted(later.sent)) == ([], sorted(owed))
    finally:
        await later.dispose()


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("kept", [0, 1])
async def test_no_text_is_lost_or_repeated_when_standby_is_removed(books: Books, hosts, count: int, kept: int) -> None:  # noqa: F811
    a, b = hosts
    await a.run(count)
    await b.run(count)
    owed = await pay(books, 1)
    await in_time(books, lambda: len(a.sent + b.sent) == len(owed), a, b)
    await asyncio.gather(a.stop(), b.stop())
    books.monotonic_s += OUTBOX_LEASE_S  # A lease may have been granted just as its outbox stopped.
    owed += await pay(books, 2)
    await hosts[kept].run_without_standby()
    owed += await pay(books, 3)
    await until(lambda: set(owed) <= set(a.sent + b.sent))
    await hosts[kept].stop()
    await hosts[kept].run(2)
    owed += await pay(books, 4)
    await in_time(books, lambda: set(owed) <= set(a.sent + b.sent), hosts[kept])
    assert sorted(a.sent + b.sent) == sorted(owed)
