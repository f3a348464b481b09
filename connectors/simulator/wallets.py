"""Simulates a Mojaloop switch with two wallet providers: one at home, and one in Uganda that converts the money.

It signs and verifies every message, with the connector's own FSPIOP code. The providers' books are in memory.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import islice
from typing import Annotated, Any

from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb
from yarl import URL

from connectors.fspiop.link import Link, LinkSettings, private_key_in, public_key_in
from connectors.fspiop.messages import Error, ErrorInformation, Money, Quote, QuoteRequest
from connectors.fspiop.payee import Payee, routes_of
from connectors.fspiop.payer import Payer
from connectors.provider_http import ProviderError, ProviderHttp
from connectors.simulator.network import LISTED_MAX, Provider, code_for
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import current_operator
from kibubu_client.phones import read_phone
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.settings import Address, OptionalPath, host_and_port

KIBUBU, SWITCH, HOME, ABROAD = "kibubu", "switch", "otherwallet", "ugandawallet"  # FSP IDs
CURRENCY_ABROAD, PREFIX_ABROAD, RATE = "UGX", "256", 28
SENDER = pb.Sender(name="Simulated Sender", number="254770000001")
TRANSFERS_MAX = 100_000  # Older ones are forgotten.
TIMEOUT_S = 10.0
_PREFIX = "/wallets"
_UNKNOWN, _FROZEN, _FULL, _STALLED = "404", "997", "998", "999"  # the endings of numbers

_STATUSES = {
    pb.INCOMING_RESULT_CREDITED: "delivered",
    pb.INCOMING_RESULT_REFUSED: "failed",
    pb.INCOMING_RESULT_TRY_AGAIN: "pending",
}


class WalletsTable(Table, frozen=True, forbid_unknown_fields=True):
    connector: Annotated[Address, "The `inbound.listen` address of the connector's FSPIOP partner, on loopback."] = ""
    signing_key_file: Annotated[OptionalPath, "The RSA private key of the switch and of both providers."] = None
    connector_key_file: Annotated[OptionalPath, "The public key of the connector's `signing_key_file`."] = None

    def load(self) -> LinkSettings:
        """Return the switch's settings. Raises ConfigError."""
        if not is_loopback(host_and_port(self.connector)[0]):
            raise ConfigError(f"wallets.connector: must be a loopback address, is {self.connector!r}")
        if self.signing_key_file is None or self.connector_key_file is None:
            raise ConfigError("wallets: needs connector, signing_key_file and connector_key_file")
        signing_key = private_key_in(self.signing_key_file, "wallets.signing_key_file")
        public_keys = {KIBUBU: public_key_in(self.connector_key_file, "wallets.connector_key_file")}
        url = URL(f"http://{self.connector}")
        return LinkSettings(url, SWITCH, signing_key, KIBUBU, public_keys, path_prefix=_PREFIX)


class MemoryBooks:
    """Stands in for the providers' ledgers. The last three digits of a number decide what happens."""

    def __init__(self, clock_ns: Callable[[], int]) -> None:
        self._clock_ns = clock_ns
        self.transfers: dict[str, tuple[pb.Incoming, pb.Received]] = {}  # by transfer ID, oldest first

    async def find_customer(self, msisdn: str, currency: str = "") -> pb.FindCustomerResponse:
        status = {_UNKNOWN: "payee_not_found", _FROZEN: "payee_frozen"}.get(msisdn[-3:], "ok")
        status = status if currency in ("", current_operator().currency) else "currency_differs"
        return pb.FindCustomerResponse(status_name=status, name=f"Simulated Holder {msisdn[-3:]}")

    async def receive(self, incoming: pb.Incoming) -> pb.Received:
        received = pb.Received(
            result=pb.INCOMING_RESULT_CREDITED, digest=incoming.digest, receive_time_ns=self._clock_ns()
        )
        if received.receive_time_ns >= incoming.expire_time_ns:
            received.result, received.status_name = pb.INCOMING_RESULT_REFUSED, "request_expired"
        elif incoming.payee.endswith(_FULL):
            received.result, received.status_name = pb.INCOMING_RESULT_REFUSED, "payee_balance_limit_exceeded"
        elif incoming.payee.endswith(_STALLED):
            received.result, received.detail = pb.INCOMING_RESULT_TRY_AGAIN, "this number never finishes"
        if len(self.transfers) >= TRANSFERS_MAX:
            del self.transfers[next(iter(self.transfers))]
        return self.transfers.setdefault(incoming.reference, (incoming, received))[1]

    async def get_received(self, reference: str, identifiers: Mapping[str, str] | None = None) -> pb.Received:
        return self.transfers[reference][1] if reference in self.transfers else pb.Received()

    async def amend(self, amendment: pb.Amendment) -> pb.Received:
        return await self.get_received(amendment.reference)

    async def request_query(self, query: pb.QueryRequest) -> bool:
        return False

    async def report(self, report: pb.Report) -> pb.State.ValueType:
        return pb.STATE_SETTLED if report.outcome == pb.OUTCOME_SETTLED else pb.STATE_SENDING


class _RefusingPayee(Payee):
    async def _quote(self, source: str, request: QuoteRequest) -> Quote | Error:
        if code := code_for("wallets", request.payee.party_id_info.party_identifier):
            return Error(ErrorInformation(code, "The number selects this code"))
        return await super()._quote(source, request)


class Wallets(Provider):
    def __init__(self, settings: LinkSettings, clock_ns: Callable[[], int] = time.time_ns) -> None:
        self.http, self.books = ProviderHttp(settings.url, timeout_s=TIMEOUT_S), MemoryBooks(clock_ns)
        self.links = {one: Link(self.http, replace(settings, fsp_id=one), clock_ns) for one in (SWITCH, HOME, ABROAD)}
        self._payer = Payer(
            self.links[HOME], self.books, timeout_s=TIMEOUT_S, is_not_found_final=False, switch=self.links[SWITCH]
        )

    def routes(self) -> Sequence[web.RouteDef]:
        def routed(*routes: web.RouteDef) -> web.RouteDef:
            handlers: dict[str, Any] = {one: route.handler for one, route in zip(self.links, routes, strict=True)}

            async def route(request: web.Request) -> Any:
                is_ugandan = request.match_info.get("number", "").startswith(PREFIX_ABROAD)
                is_abroad = is_ugandan and current_operator().currency != CURRENCY_ABROAD
                return await handlers[request.headers.get("FSPIOP-Destination", ABROAD if is_abroad else HOME)](request)

            return web.route(routes[0].method, routes[0].path, route)

        each = [
            routes_of(link, _RefusingPayee(link, self.books, _converted if fsp_id == ABROAD else Money.of))
            for fsp_id, link in self.links.items()
        ]
        return [web.post(f"{_PREFIX}/send", self._send), *map(routed, *each, strict=True)]

    async def send(self, msisdn: str, amount_minor: int) -> tuple[str, str]:
        """Pay a Kibubu customer from the provider at home. Return the outcome and its detail."""
        link = self.links[HOME]
        claim = pb.Claim(
            payment_id=secrets.token_bytes(16), amount_minor=amount_minor, currency=current_operator().currency,
            sender=SENDER, wallet=pb.Destination(account=msisdn), send_time_ns=link.clock_ns(),
        )  # fmt: skip
        outcome = "failed"
        try:
            async with asyncio.timeout(TIMEOUT_S):
                request = await self._payer.prepare_send(claim)
                outcome = "unknown"
                result = await self._payer.read_send(claim, await self.http.call(request))
        except (ProviderError, TimeoutError) as error:
            return outcome, str(error) or "no callback in time"
        finally:
            self._payer.end_send(claim)
        return pb.Outcome.Name(result.outcome).removeprefix("OUTCOME_").lower(), result.detail

    async def _send(self, request: web.Request) -> web.Response:
        form = await request.post()
        currency = CURRENCIES[current_operator().currency]
        amount_minor = currency.minor_of(str(form["amount"]))
        if not amount_minor:
            raise ValueError(f"amount must be a positive number with at most {currency.exponent} decimals")
        outcome, detail = await self.send(read_phone(str(form["to"]), currency.letters), amount_minor)
        return web.json_response({"outcome": outcome, "detail": detail})

    def overview(self) -> dict[str, Any]:
        return {
            "wallet_transfers": [
                {
                    "transfer_id": incoming.reference,
                    "msisdn": incoming.payee,
                    "amount": CURRENCIES[incoming.currency].text(incoming.amount_minor),
                    "status": _STATUSES[received.result],
                }
                for incoming, received in islice(reversed(self.books.transfers.values()), LISTED_MAX)
            ]
        }

    async def close(self) -> None:
        for link in self.links.values():
            for task in link.tasks:  # The simulator loses its books anyway.
                task.cancel()
            await link.close()
        await self.http.close()


def _converted(amount_minor: int, currency: str) -> Money:
    return Money.of(amount_minor * RATE // CURRENCIES[currency].minor_per_unit, CURRENCY_ABROAD)
