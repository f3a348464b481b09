"""Redis fails over in the middle of sessions: real servers, one phone at each screen of a payment."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import httpx
import pytest

from tests.ussd_edge.edge import OPEN, PIN, Clock, Node, running_edge
from tests.ussd_edge.redis_servers import HOST, Pair, as_cluster, held_port, running, until, watched_by_sentinel
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel, NaloWithoutSession, Shown, Wire
from ussd_edge.app import GatewaySettings
from ussd_edge.limits import ANSWER_MS_MOST
from ussd_edge.redis_store import RedisStore

ANSWERS = {"Send money": "1", "Enter phone number": "0712000002", "Enter amount": "500", "Enter PIN": PIN}
FIELDS = list(ANSWERS)
Edges = tuple[httpx.AsyncClient, httpx.AsyncClient]


@dataclass
class Person:
    """Answers what the screen asks for."""

    wire: Wire
    shown: Shown = Shown("", ends=False)  # noqa: RUF009 - frozen
    asked: list[str] = field(default_factory=list)

    async def step(self, edge: httpx.AsyncClient) -> None:
        self.shown = await (self.wire.type(edge, ANSWERS[self.asked[-1]]) if self.asked else self.wire.dial(edge))
        if not self.shown.ends:
            (asked,) = (one for one in FIELDS if one in self.shown.text)
            self.asked.append(asked)

    async def finish(self, edge: httpx.AsyncClient) -> list[str]:
        while not self.shown.ends and len(self.asked) < 10:
            await self.step(edge)
        assert self.shown.text.startswith("Sent KES 500.00"), self.asked
        return self.asked


async def people(edge: httpx.AsyncClient, wire: type[Wire], group: int) -> list[Person]:
    """The first has not dialled yet, each further one is a screen ahead."""
    found = [Person(wire(msisdn=f"2547130000{group}{at}")) for at in range(len(FIELDS))]
    for at, person in enumerate(found):
        for _ in range(at):
            await person.step(edge)
    return found


def with_one_repeated(at: int) -> list[str]:
    return FIELDS[: at + 1] + FIELDS[at:]


def assert_each_paid_once(node: Node, payers: list[Person]) -> None:
    paid = sorted((one.payer_msisdn, one.amount_minor) for one in node.paid)
    assert paid == sorted((one.wire.msisdn, 50_000) for one in payers)
    assert node.wrong_tries == 0


@pytest.fixture(params=[watched_by_sentinel, as_cluster])
def pair(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Pair]:
    with request.param(tmp_path) as pair:
        yield pair


@pytest.fixture
async def edges(pair: Pair, node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Edges]:
    monkeypatch.setattr("ussd_edge.redis_store.STORE_CALL_S_MAX", 30)  # a busy machine is no fault of Redis
    monkeypatch.setattr("ussd_edge.redis_store.SENTINEL_ANSWER_S_MAX", 0)  # people are slower than tests
    patient, clock = dict.fromkeys(OPEN, GatewaySettings(answer_ms_max=ANSWER_MS_MOST)), Clock()
    async with (
        running_edge(tmp_path, node, store=pair.store, gateways=patient, clock_ms=lambda: clock.now_ms) as (_, first),
        running_edge(tmp_path, node, store=pair.store, gateways=patient, clock_ms=lambda: clock.now_ms) as (_, second),
    ):

        async def read_the_screen(request: httpx.Request) -> None:
            clock.now_ms += 1_000

        first.event_hooks["request"] = second.event_hooks["request"] = [read_the_screen]
        yield first, second


async def test_a_planned_fail_over_costs_one_repeated_screen(pair: Pair, edges: Edges, node: Node) -> None:
    """The old primary lives on: in a Cluster it says MOVED, under a Sentinel it still takes writes."""
    payers = await people(edges[0], Arkesel, 1)
    for person in payers:
        await person.step(edges[1])
    pair.catch_up()
    pair.fail_over()
    until(lambda: not pair.primary.ask("INFO")["cluster_enabled"] or pair.primary.ask("INFO")["role"] == "slave")
    for at, person in enumerate(payers):
        assert await person.finish(edges[at % 2]) == with_one_repeated(at)
    assert_each_paid_once(node, payers)


async def test_a_primary_dies_with_the_last_write_of_each_session(pair: Pair, edges: Edges, node: Node) -> None:
    first, second = edges
    staying, moving = await people(first, NaloWithoutSession, 1), await people(first, Arkesel, 2)
    carried = await people(first, Hubtel, 3) + await people(first, AfricasTalking, 4)
    has_paid = Person(Arkesel())
    for _ in FIELDS:
        await has_paid.step(first)
    pair.cut_replication()
    payers = [*staying, *moving, *carried, has_paid]
    for person in payers:
        await person.step(first)
    pair.primary.stop()
    await asyncio.gather(staying[-1].step(first), asyncio.to_thread(pair.fail_over))  # a PIN while there is no primary
    for at, person in enumerate(staying):
        assert await person.finish(first) == with_one_repeated(at)
    for at, person in enumerate(moving):  # no copy of the lost input is within reach: it is asked for again
        assert await person.finish(second) == FIELDS[: at + 1] + FIELDS[max(at - 1, 0) :]
    for person in carried:
        assert await person.finish(second) == FIELDS
    await has_paid.step(second)  # the gateway sends the PIN again, and Redis has forgotten that it paid
    await has_paid.finish(second)
    assert_each_paid_once(node, payers)


async def test_an_address_that_answers_readonly_is_asked_until_it_is_a_primary_again(tmp_path: Path) -> None:
    with running(tmp_path) as server, held_port() as elsewhere:
        store = RedisStore(server.url)
        await store.put_session("a", "1", 60)
        assert await store.get_session("a") == ("1", False)
        server.ask("REPLICAOF", HOST, elsewhere)
        reading = asyncio.ensure_future(store.get_session("a"))
        await asyncio.to_thread(until, lambda: server.ask("INFO").get("errorstat_READONLY", {}).get("count", 0) > 1)
        server.ask("REPLICAOF", "NO", "ONE")
        assert await reading == ("1", True)
        await store.put_session("a", "2", 60)
        assert await store.get_session("a") == ("2", False)
        await store.close()


async def test_a_gateways_retry_across_a_fail_over_gets_the_same_screen(node: Node, tmp_path: Path) -> None:
    clock, phone = Clock(step_ms=0), Arkesel()
    with running(tmp_path) as server, held_port() as elsewhere:

        def promote() -> None:
            server.ask("REPLICAOF", HOST, elsewhere)
            server.ask("REPLICAOF", "NO", "ONE")

        async with running_edge(tmp_path, node, store=lambda: RedisStore(server.url), clock_ms=clock) as (_, edge):
            asks_amount = await phone.journey(edge, "1", "0712000002")
            promote()
            for _ in range(3):  # the PIN is never the amount
                assert (await phone.send(edge, phone.typed(PIN))).text.endswith(asks_amount.text)
                clock.now_ms += 2_000
            clock.step_ms = 1_000
            await phone.type(edge, "500")
            sent = await phone.type(edge, PIN)
            promote()
            assert await phone.type(edge, PIN) == sent
    assert [payment.amount_minor for payment in node.paid] == [50_000]
