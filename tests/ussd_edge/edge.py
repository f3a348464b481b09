"""The real edge as a gateway meets it: the application in this process, gRPC with mutual TLS to a small node that keeps
each payment under its id, as the ledger does."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from decimal import Decimal
from pathlib import Path
from typing import Any

import httpx
from kibubu.payments.v1 import payments_pb2
from prometheus_client import CollectorRegistry, generate_latest

from kibubu_client import Client, TlsFiles
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from tests.kibubu_client.scripted import NOT_LEADER, ScriptedNode
from tests.ussd_edge.wires import CODE
from ussd_edge.app import EdgeSettings, GatewaySettings, UssdApp
from ussd_edge.gateways import GATEWAYS
from ussd_edge.http_server import Request
from ussd_edge.limits import BODY_BYTES_MAX
from ussd_edge.lockstep import Lockstep, LockstepTask
from ussd_edge.store import EmbeddedStore, SessionStore

PIN, PAYER, KEY = "2468", "254712000001", b"k" * 32
OPEN = {name: GatewaySettings() for name in GATEWAYS}


class Node(ScriptedNode):
    """Quotes every payment; the right PIN pays, once for each id."""

    def __init__(self) -> None:
        super().__init__()
        self.outcomes: dict[bytes, payments_pb2.Outcome] = {}
        self.contents: dict[bytes, bytes] = {}  # the quote that came first with each id
        self.paid: list[payments_pb2.Payment] = []
        self.wrong_tries = 0
        self.languages: dict[str, str] = {}
        self.leads = True
        self.lookups = 0
        self.fee_minor = 700
        self.rate = "28.45"  # to Uganda; a quote of another one is stale

    async def LookupPayment(  # noqa: N802
        self, request: payments_pb2.LookupPaymentRequest, context: Any
    ) -> payments_pb2.LookupPaymentResponse:
        self.lookups += 1
        if not self.leads:
            self.script = deque([NOT_LEADER])
            await self._follow(context)
        outcome = self.outcomes.get(request.payment_id)
        return payments_pb2.LookupPaymentResponse(found=outcome is not None, outcome=outcome)

    async def ListReturnable(  # noqa: N802
        self, request: payments_pb2.ListReturnableRequest, context: Any
    ) -> payments_pb2.ListReturnableResponse:
        return payments_pb2.ListReturnableResponse()

    async def QuotePayments(  # noqa: N802
        self, request: payments_pb2.QuotePaymentsRequest, context: Any
    ) -> payments_pb2.QuotePaymentsResponse:
        await self._follow(context)
        return payments_pb2.QuotePaymentsResponse(quotes=[self._quoted(one) for one in request.payments])

    def _quoted(self, payment: payments_pb2.Payment) -> payments_pb2.QuotePaymentResponse:
        quote = payments_pb2.QuotePaymentResponse(status_name="ok", payee_name="Otieno", fee_minor=self.fee_minor)
        if payment.payee_currency:
            quote.quote, quote.rate, quote.payee_currency = self.rate.encode(), self.rate, payment.payee_currency
            quote.payee_amount_minor = self._abroad_minor(payment.amount_minor, self.rate)
            quote.payee_name, quote.expire_time_ns = "Nakato", 1_795_600_000_000_000_000
        return quote

    @staticmethod
    def _abroad_minor(amount_minor: int, rate: str) -> int:
        return int(amount_minor * Decimal(rate)) // 100

    async def MakePayments(  # noqa: N802
        self, request: payments_pb2.MakePaymentsRequest, context: Any
    ) -> payments_pb2.MakePaymentsResponse:
        self.batches.append([one.payment.payment_id for one in request.payments])
        await self._follow(context)
        items = [payments_pb2.MakePaymentsResponse.Item(outcome=self._decided(one)) for one in request.payments]
        return payments_pb2.MakePaymentsResponse(items=items)

    async def CheckBalance(  # noqa: N802
        self, request: payments_pb2.CheckBalanceRequest, context: Any
    ) -> payments_pb2.CheckBalanceResponse:
        await self._follow(context)
        ok = request.pin == PIN
        return payments_pb2.CheckBalanceResponse(
            status_name="ok" if ok else "pin_wrong", balance_minor=100_000, available_minor=100_000, pin_tries_left=2
        )

    async def SetLanguage(  # noqa: N802
        self, request: payments_pb2.SetLanguageRequest, context: Any
    ) -> payments_pb2.SetLanguageResponse:
        await self._follow(context)
        known = request.msisdn == PAYER
        if known:
            self.languages[request.msisdn] = request.language
        return payments_pb2.SetLanguageResponse(status_name="ok" if known else "payer_not_found")

    async def GetLanguages(  # noqa: N802
        self, request: payments_pb2.GetLanguagesRequest, context: Any
    ) -> payments_pb2.GetLanguagesResponse:
        chosen = (self.languages.get(customer.msisdn, "") for customer in request.customers)
        answers = [payments_pb2.GetLanguageResponse(language=language) for language in chosen]
        return payments_pb2.GetLanguagesResponse(languages=answers)

    def _decided(self, asked: payments_pb2.MakePaymentRequest) -> payments_pb2.Outcome:
        payment = asked.payment
        known = self.contents.setdefault(payment.payment_id, payment.quote)
        if known != payment.quote:
            return payments_pb2.Outcome(status_name="payment_id_used_for_another_payment")
        if payment.payment_id not in self.outcomes:
            if payment.payee_currency and payment.quote.decode() != self.rate:
                status = "quote_has_expired" if payment.quote else "quote_malformed"
                outcome = payments_pb2.Outcome(status_name=status)
            elif payment.HasField("quoted_fee_minor") and self.fee_minor > payment.quoted_fee_minor:
                outcome = payments_pb2.Outcome(status_name="price_has_changed")
            elif asked.pin == PIN:
                self.paid.append(payment)
                outcome = payments_pb2.Outcome(
                    status_name="ok", amount_minor=payment.amount_minor, fee_minor=self.fee_minor
                )
                if payment.payee_currency:
                    outcome.payee_name, outcome.payee_currency = payment.payee, payment.payee_currency
                    outcome.payee_amount_minor = self._abroad_minor(payment.amount_minor, self.rate)
            else:
                self.wrong_tries += 1
                outcome = payments_pb2.Outcome(status_name="pin_wrong", pin_tries_left=3 - self.wrong_tries)
            self.outcomes[payment.payment_id] = outcome
        return self.outcomes[payment.payment_id]


class SharedStore(EmbeddedStore):
    """Stands in for Redis: the edge gives it hashed keys and encrypted values."""

    is_remote = True

    async def put(self, key, value, seconds_max):
        assert (type(key), type(value)) == (str, str)
        await super().put(key, value, seconds_max)


class Clock:
    """Each look at it is two seconds later than the one before: a person who reads."""

    def __init__(self, step_ms: int = 2_000) -> None:
        self.now_ms, self.step_ms = 1_790_000_000_000, step_ms

    def __call__(self) -> int:
        self.now_ms += self.step_ms
        return self.now_ms


@asynccontextmanager
async def running_node(folder: Path) -> AsyncIterator[Node]:
    ensure_certificates(folder, [("node", "both")])
    node = Node()
    server = await node.start(tls_paths(folder, "node", "both"))
    try:
        yield node
    finally:
        node.gate.set()
        await server.stop(None)


@asynccontextmanager
async def running_edge(
    folder: Path,
    node: Node,
    *,
    store: Callable[[], SessionStore] = EmbeddedStore,
    gateways: Mapping[str, GatewaySettings] = OPEN,
    clock_ms: Callable[[], int] | None = None,
    registry: CollectorRegistry | None = None,
    deadline_s: float = 5.0,
    address: str = "127.0.0.1",
    key: bytes = KEY,
    **settings: Any,
) -> AsyncIterator[tuple[UssdApp, httpx.AsyncClient]]:
    paths = tls_paths(folder, "node", "both")
    tls = TlsFiles(paths.ca, paths.cert, paths.key)
    app = UssdApp(
        lambda: Client([node.address], tls, deadline_s=deadline_s), store,
        EdgeSettings("KES", CODE, gateways, key, **{"handset_steps_per_minute_max": 10_000, **settings}),
        registry or CollectorRegistry(), clock_ms=clock_ms or Clock(),
    )  # fmt: skip
    async with serving(app, address) as http:
        yield app, http


@asynccontextmanager
async def serving(app: UssdApp, address: str = "127.0.0.1") -> AsyncIterator[httpx.AsyncClient]:
    """Hands requests to the application without a socket. test_http_server.py has the server."""
    lockstep = Lockstep()

    async def answer(sent: httpx.Request) -> httpx.Response:
        headers = {name.lower(): value for name, value in reversed(sent.headers.raw)}
        if b"x-forwarded-for" in headers:
            headers[b"x-forwarded-for"] = ",".join(sent.headers.get_list("x-forwarded-for")).encode("latin-1")
        body = sent.content if len(sent.content) <= BODY_BYTES_MAX else None
        request, answers = Request(sent.method, sent.url.path, sent.url.query, headers, body, address), asyncio.Queue()
        LockstepTask(lockstep, answers.put_nowait).start(app.answer(request))
        if isinstance(response := await answers.get(), BaseException):
            raise response
        headers = [(b"content-type", response.content_type), *response.headers]
        return httpx.Response(response.status, headers=headers, content=response.body)

    app.start()
    try:
        async with httpx.AsyncClient(transport=httpx.MockTransport(answer), base_url="http://edge") as client:
            yield client
    finally:
        await app.close()


def counted(registry: CollectorRegistry) -> dict[str, float]:
    lines = [line for line in generate_latest(registry).decode().splitlines() if line.startswith("kibubu_ussd_steps_t")]
    return {line.split('outcome="')[1].split('"')[0]: float(line.split()[-1]) for line in lines}
