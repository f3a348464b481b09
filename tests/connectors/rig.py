"""A connector between an in-process leader and the simulator. Tests take each of its steps by hand."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from kibubu.payments.v1 import payments_pb2
from prometheus_client import CollectorRegistry
from yarl import URL

from connectors.adapter import PartnerConfig
from connectors.adapters.africastalking import AfricasTalking, AfricasTalkingTable
from connectors.adapters.iso20022 import Iso20022Table
from connectors.adapters.reloadly import Reloadly, ReloadlyTable
from connectors.adapters.vtpass import Vtpass, VtpassTable
from connectors.callbacks import serving_callbacks
from connectors.connector import Connector
from connectors.listeners import inbound_app, serving
from connectors.metrics import Metrics
from connectors.partner import Partner
from connectors.provider_http import Answer, ProviderError, ProviderHttp, Request
from connectors.simulator.airtime import AFRICAS_TALKING, RELOADLY, Airtime
from connectors.simulator.bank import BANK, BANK_ID, KIBUBU_ID, TRUST_ACCOUNT, Bank
from connectors.simulator.bills import VTPASS, Bills
from connectors.simulator.network import Network, host_app
from kibubu_client.errors import NotAppliedError, UnknownOutcomeError
from node.ledger.columns import AccountKind
from node.products.rails import terms
from tests.connectors import certificates
from tests.service.leader import available_minor
from tests.service.one_node import OneNode
from tests.service.products.rails.exchange import FUNDS_MINOR, PLAN, Exchange

SECRET, LOOPBACK = "s3cr3t-of-the-test", ("127.0.0.1", 0)
PARTNER_OF = {AFRICAS_TALKING: "alpha", RELOADLY: "beta", VTPASS: "bills", BANK: "bank"}
PREFIX_OF = {AFRICAS_TALKING: "254712", RELOADLY: "254733", VTPASS: "45010", BANK: "0100"}
PAYMENT_OF: dict[str, dict[str, Any]] = {
    VTPASS: {"kind": payments_pb2.PAYMENT_KIND_PAY_UTILITY, "institution": "power"},
    BANK: {"kind": payments_pb2.PAYMENT_KIND_SEND_TO_BANK, "institution": "first"},
}
_PLAN = f"""{PLAN.replace("2020-01-01", "2020-01-02")}
[partners.bills]
[partners.bank]
receives = true
trust_deposits = true
[billers.power]
name = "Power"
partner = "bills"
code = "power/prepaid"
[banks.first]
name = "First Bank"
partner = "bank"
code = "000016"
""".encode()


def number_of(provider: str, number: int) -> str:
    return f"{PREFIX_OF[provider]}{number:06d}"


class BankTls:
    def __init__(self, folder: Path) -> None:
        self.listener = certificates.server(folder).load("inbound", allows_plain=False)
        self.bank = certificates.client(folder).load("tls")
        self.stranger = certificates.client(folder, "stranger").load("tls")


class Rig:
    def __init__(self, node: OneNode, tls: BankTls) -> None:
        self.exchange, self._tls = Exchange(node), tls
        for name in ("bills", "bank"):
            account = node.account("system", f"KES/partner-{name}", kind=AccountKind.LIQUIDITY, flags=0)
            self.exchange.accounts[name] = account
        self.exchange.accounts["suspense"] = node.account("system", "KES/suspense", kind=AccountKind.SUSPENSE)
        node.command(put_document=terms.RAILS.put(terms.check_document("", _PLAN), _PLAN).put_document)
        self.network = Network(self._hold_callback)
        self.airtime = Airtime(self.network, SECRET)
        self.held_callbacks: list[tuple[str, bytes]] | None = None  # None delivers each callback at once
        self.urls: dict[str, str] = {}
        self.secret, self.concurrency, self.fee_minor = SECRET, 50, 0
        self.bank_settings: dict[str, Any] = {}
        self.lose = ""  # "request" or "response" of the next call to the leader
        self.process = AsyncExitStack()

    def clock(self) -> float:
        return self.exchange.leader.now_ns / 1e9

    def _configs(self) -> dict[str, PartnerConfig]:
        urls, secret = self.urls, self.secret
        common: Any = {"concurrency": self.concurrency, "timeout_s": 45}
        first = AfricasTalkingTable(
            url=urls[AFRICAS_TALKING], username="u", api_key_file=None, bare_failed_is_final=True, **common
        )
        second = ReloadlyTable(
            url=urls[RELOADLY], auth_url=urls["reloadly-auth"], client_id="c", client_secret_file=None, **common
        )
        bills = VtpassTable(url=urls[VTPASS], api_key_file=None, secret_key_file=None, phone="1", currency="KES")
        keys = {"api-key": secret, "secret-key": secret, "public-key": secret}
        bank = Iso20022Table(
            url=f"{urls[BANK]}/iso20022", own_id=KIBUBU_ID, partner_id=BANK_ID, trust_accounts=(TRUST_ACCOUNT,),
            **common | self.bank_settings,
        )  # fmt: skip
        return {
            "alpha": PartnerConfig(first, lambda http, _: AfricasTalking(http, first, secret)),
            "beta": PartnerConfig(second, lambda http, _: Reloadly(http, second, secret)),
            "bills": PartnerConfig(bills, lambda http, _: Vtpass(http, bills, keys, self.exchange.leader.view.time_ns)),
            "bank": PartnerConfig.load("bank", bank),
        }

    async def restart(self) -> None:
        """Kill the connector wherever it is, and start a new one."""
        await self.process.aclose()
        self.registry = CollectorRegistry()
        metrics, enter, listener = Metrics(self.registry), self.process.enter_async_context, self._tls.listener
        partners = [Partner(name, one, self._call_leader, metrics, self.clock) for name, one in self._configs().items()]
        self.connector = Connector(self._call_leader, partners, self.clock)
        port = await enter(serving_callbacks(self.connector, metrics, LOOPBACK))
        self._callbacks_url = URL(f"http://127.0.0.1:{port}/callbacks")
        port = await enter(serving(inbound_app(partners[-1], listener, metrics), LOOPBACK, listener.tls))
        self._bank_url = URL(f"https://127.0.0.1:{port}/iso20022")
        self._bank_http = ProviderHttp(self._bank_url, timeout_s=45, tls=self._tls.bank)
        self._http = ProviderHttp(self._callbacks_url, timeout_s=45, tls=self._tls.stranger)
        for closable in (*partners, self._http, self._bank_http):
            self.process.push_async_callback(closable.close)
        self.process.push_async_callback(self._cancel_calls)

    async def _cancel_calls(self) -> None:
        for task in self.connector.calls:
            task.cancel()
        await asyncio.gather(*self.connector.calls, return_exceptions=True)

    async def _call_leader(self, method: str, request: Any) -> Any:
        lose, self.lose = self.lose, ""
        if lose == "request":
            raise NotAppliedError("planted")
        response = await self.exchange.call(method, "connector/a", **{f.name: v for f, v in request.ListFields()})
        if lose == "response":
            raise UnknownOutcomeError("planted")
        return response

    async def _hold_callback(self, provider: str, body: bytes) -> None:
        if self.held_callbacks is None:
            with contextlib.suppress(ProviderError):
                await self.deliver(provider, body)
        else:
            self.held_callbacks.append((provider, body))

    async def deliver(self, provider: str, body: bytes) -> None:
        await (self.post_as_bank(body) if provider == BANK else self.post_callback(PARTNER_OF[provider], body))

    async def forge(self, provider: str, body: bytes) -> None:
        """Post a callback to both listeners, with a certificate of the bank's CA that is not the bank's."""
        await self.post_callback(PARTNER_OF[provider], body)
        if provider == BANK:
            assert (await self._http.call(Request("POST", self._bank_url, {}, body))).status == 403

    async def post_as_bank(self, body: bytes) -> Answer:
        return await self._bank_http.call(Request("POST", self._bank_url, {}, body))

    async def post_callback(self, partner: str, body: bytes) -> int:
        self.callback_answer = await self._http.call(Request("POST", self._callbacks_url / partner, {}, body))
        return self.callback_answer.status

    async def buy(self, provider: str, number: int) -> None:
        spent_minor = self.money()[0]
        outcome = await self.exchange.buy(number, number_of(provider, number), **PAYMENT_OF.get(provider, {}))
        assert outcome.status_name == "provider_has_not_answered"
        self.fee_minor = self.money()[0] - spent_minor - (await self.exchange.shown(number)).amount_minor

    async def work(self) -> None:
        """Let the connector do everything that is due."""
        await self.connector.request_queries()
        await self.connector.claim()
        await asyncio.gather(*self.connector.calls)
        await self.connector.report()

    async def run_to_the_end(self) -> None:
        for seconds in (1, 1, 1_000, 1_000):
            await self.work()
            await self.network.advance()
            await self.exchange.wait(seconds)

    async def quote(self, provider: str, account: str) -> payments_pb2.QuotePaymentResponse:
        payment = {"payer_msisdn": "0712000001", "payee": account, "amount_minor": 5_000, "currency": "KES"}
        quoting = self.exchange.call("QuoteOutgoingPayment", "edge/a", payment=payment | PAYMENT_OF[provider])
        return (await asyncio.gather(quoting, self.connector.claim_lookups()))[0].quote

    async def state(self, number: int) -> int:
        return (await self.exchange.shown(number)).state

    def balance_minor(self, name: str) -> int:
        return available_minor(self.exchange.node, self.exchange.accounts[name])

    def money(self) -> tuple[int, int]:
        """Return what the payer cannot spend any more, and what the partners were paid."""
        self.exchange.node.assert_balanced()
        return FUNDS_MINOR - self.balance_minor("wanjiku"), sum(map(self.balance_minor, PARTNER_OF.values()))


@asynccontextmanager
async def running(node: OneNode, tls: BankTls) -> AsyncIterator[Rig]:
    rig = Rig(node, tls)
    providers = [rig.network, rig.airtime, Bills(rig.network, SECRET), Bank(rig.network, rig.post_as_bank)]
    async with serving(host_app(providers), LOOPBACK) as port, rig.process:
        rig.urls = {name: f"http://127.0.0.1:{port}/{name}" for name in (*PARTNER_OF, "reloadly-auth")}
        await rig.restart()
        yield rig
