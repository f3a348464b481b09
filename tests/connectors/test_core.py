"""What the connector does for every adapter: look-ups, waiting for callbacks, and the listener with mutual TLS."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb
from prometheus_client import CollectorRegistry
from yarl import URL

from connectors.adapter import Adapter, InboundTls, OutboundTls, PartnerConfig, PartnerTable, Result
from connectors.connector import Connector
from connectors.leader_link import BATCH_MAX, QUEUED_MAX, READS_MAX, LeaderLink
from connectors.listeners import inbound_app, serving
from connectors.metrics import Metrics
from connectors.partner import Partner
from connectors.provider_http import Answer, ProviderError, ProviderHttp, Request
from kibubu_client.errors import NotAppliedError, UnknownOutcomeError
from kibubu_shared.process.config import ConfigError
from tests.connectors import certificates

BILL = pb.Claim(action=pb.ACTION_SEND, bill=pb.Destination(account="1"))


class Scripted(Adapter):
    deliveries = frozenset({"bill"})

    def __init__(self, url: str, leader: LeaderLink) -> None:
        self.url, self.leader, self.ended = URL(url), leader, 0

    async def prepare_send(self, claim: pb.Claim) -> Request:
        return Request("POST", self.url, {})

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        raise TimeoutError

    def end_send(self, claim: pb.Claim) -> None:
        self.ended += 1

    async def query(self, claim: pb.Claim) -> Result:
        return Result(pb.OUTCOME_SETTLED, tokens=("1", "2"), units="3 kWh", discount_minor=4)

    async def look_up(self, claim: pb.Claim) -> pb.LookupAnswer:
        if claim.bill.account == "hangs":
            await asyncio.Event().wait()
        return pb.LookupAnswer(result=pb.LOOKUP_RESULT_FOUND, name="Holder")

    def routes(self) -> list[web.RouteDef]:
        async def credit(request: web.Request) -> web.Response:
            await self.leader.receive(pb.Incoming(partner="another", reference=await request.text()))
            return web.Response()

        return [web.post("/credit", credit)]


class Bench:
    def __init__(self, stack: AsyncExitStack) -> None:
        self.stack, self.metrics = stack, Metrics(CollectorRegistry())
        self.requests: list[Any] = []
        self.lookups: list[pb.Lookup] = []
        self.is_down = False

    async def call_leader(self, method: str, request: Any) -> Any:
        if self.is_down:
            raise NotAppliedError("planted")
        if method == "ClaimLookups":
            return pb.ClaimLookupsResponse(lookups=self.lookups)
        self.requests.append(request)
        payments = getattr(request, "payments", ())
        return pb.ReceivePaymentsResponse(results=[pb.Received(receipt=one.reference) for one in payments])

    def partner(self, name: str, url: str = "http://127.0.0.1") -> Any:
        config = PartnerConfig(PartnerTable(url=url, concurrency=1), lambda _, leader: Scripted(url, leader))
        partner = Partner(name, config, self.call_leader, self.metrics, lambda: 0.0)
        self.stack.push_async_callback(partner.close)
        return partner


@pytest.fixture
async def bench() -> AsyncIterator[Bench]:
    async with AsyncExitStack() as stack:
        yield Bench(stack)


def lookup(number: int, partner: str, account: str, timeout_ms: int = 60_000) -> pb.Lookup:
    payment = pb.Claim(partner=partner, bill=pb.Destination(account=account))
    return pb.Lookup(lookup_id=bytes([number]), payment=payment, timeout_ms=timeout_ms)


async def test_a_hanging_look_up_takes_only_its_own_partners_capacity(bench: Bench) -> None:
    connector = Connector(bench.call_leader, [bench.partner("slow"), bench.partner("quick")])
    bench.lookups = [lookup(1, "slow", "hangs"), lookup(2, "slow", "1"), lookup(3, "quick", "1")]
    await connector.claim_lookups()
    while len(connector.calls) > 1:
        await asyncio.wait(connector.calls, return_when=asyncio.FIRST_COMPLETED)
    answers = {one.lookup_id[0]: one.result for request in bench.requests for one in request.answers}
    assert answers == {2: pb.LOOKUP_RESULT_UNAVAILABLE, 3: pb.LOOKUP_RESULT_FOUND}
    connector.calls.pop().cancel()


async def test_a_late_look_up_is_unavailable_and_frees_its_place(bench: Bench) -> None:
    partner = bench.partner("slow")
    assert (await partner.look_up(lookup(1, "slow", "hangs", 1))).result == pb.LOOKUP_RESULT_UNAVAILABLE
    assert (await partner.look_up(lookup(2, "slow", "1"))).name == "Holder"


async def test_a_missing_callback_is_unknown_and_a_query_reports_tokens(bench: Bench) -> None:
    async with serving(web.Application(), ("127.0.0.1", 0)) as port:
        partner = bench.partner("one", f"http://127.0.0.1:{port}")
        assert ((await partner.carry_out(BILL, 60)).outcome, partner.adapter.ended) == (pb.OUTCOME_UNKNOWN, 1)
    report = await partner.carry_out(pb.Claim(action=pb.ACTION_QUERY, bill=BILL.bill), 60)
    assert (report.tokens, report.units, report.discount_minor) == (["1", "2"], "3 kWh", 4)


async def test_a_payment_of_another_kind_is_not_sent(bench: Bench) -> None:
    report = await bench.partner("one").carry_out(pb.Claim(action=pb.ACTION_SEND, bank=BILL.bill), 60)
    assert (report.outcome, report.detail[:8]) == (pb.OUTCOME_FAILED, "not sent")


async def test_incoming_payments_are_batched_up_to_a_limit(bench: Bench) -> None:
    link = LeaderLink("one", bench.call_leader)
    calls = [link.receive(pb.Incoming(reference=str(number))) for number in range(QUEUED_MAX + 1)]
    *results, excess = await asyncio.gather(*calls, return_exceptions=True)
    assert [one.receipt for one in results] == [str(number) for number in range(QUEUED_MAX)]
    assert isinstance(excess, NotAppliedError)
    assert {len(request.payments) for request in bench.requests} == {BATCH_MAX}


async def test_a_batch_with_too_few_results_has_an_unknown_outcome() -> None:
    async def call_leader(method, request):
        return pb.ReceivePaymentsResponse(results=[pb.Received()])

    link = LeaderLink("one", call_leader)
    results = await asyncio.gather(link.receive(pb.Incoming()), link.receive(pb.Incoming()), return_exceptions=True)
    assert [*map(type, results)] == [UnknownOutcomeError] * 2


async def test_only_a_few_reads_reach_the_leader_at_once() -> None:
    running: list[Any] = []

    async def call_leader(method: str, request: Any) -> pb.FindCustomerResponse:
        running.append(request)
        await asyncio.sleep(0)
        response = pb.FindCustomerResponse(status=len(running))
        running.remove(request)
        return response

    link = LeaderLink("one", call_leader)
    responses = await asyncio.gather(*(link.find_customer(str(number)) for number in range(READS_MAX + 1)))
    assert max(one.status for one in responses) == READS_MAX


async def test_only_the_partners_certificate_reaches_a_route(bench: Bench, tmp_path: Path) -> None:
    listener = certificates.server(tmp_path / "ca").load("inbound", allows_plain=False)
    app = inbound_app(bench.partner("one"), listener, bench.metrics)
    port = await bench.stack.enter_async_context(serving(app, listener.address, listener.tls))
    url = URL(f"https://127.0.0.1:{port}/credit")

    async def status(tls: OutboundTls, body: bytes = b"r1") -> int | None:
        http = ProviderHttp(url, timeout_s=45, tls=tls.load("tls"))
        bench.stack.push_async_callback(http.close)
        try:
            return (await http.call(Request("POST", url, {}, body))).status
        except ProviderError:
            return None

    own, foreign = certificates.client(tmp_path / "ca"), certificates.client(tmp_path / "other")
    assert await status(OutboundTls(own.ca)) is None
    assert await status(OutboundTls(own.ca, foreign.cert, foreign.key)) is None
    assert await status(OutboundTls(foreign.ca, own.cert, own.key)) is None
    assert await status(certificates.client(tmp_path / "ca", "another-member")) == 403
    assert await status(own, b"x" * (Scripted.request_bytes_max + 1)) == 413
    assert bench.requests == []
    assert await status(own) == 200
    assert [(one.partner, one.reference) for one in bench.requests[0].payments] == [("one", "r1")]
    bench.is_down = True
    assert await status(own) == 503


@pytest.mark.parametrize(("listen", "allows_plain"), [("127.0.0.1:1", False), ("0.0.0.0:1", True)])
def test_a_listener_needs_mutual_tls(listen: str, allows_plain: bool) -> None:
    with pytest.raises(ConfigError, match="inbound: needs listen, cert, key, client_ca and client_names"):
        InboundTls(listen).load("inbound", allows_plain=allows_plain)
