"""Generates the traffic that only the soak has: payouts by HTTP, bills through a provider, and standing orders."""

from __future__ import annotations

import asyncio
import itertools
import json
import time
import uuid
from collections.abc import Awaitable, Callable
from typing import Any

import aiohttp
from kibubu.payments.v1 import payments_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from cluster.chaos.history import Activity
from cluster.chaos.soak.evidence import COMPLETED, FAILED, Payout, UtilityBill
from cluster.harness.customers import payment_request
from cluster.setup import demo, sandbox
from kibubu_client import Client, KibubuError
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.layout import CURRENCY, Layout

PAYEES, BILL_PAYERS, STANDING_PAYERS = (
    [f"25474{group}{number:06}" for number in range(1, count + 1)] for group, count in ((5, 50), (6, 20), (7, 100))
)
PHONES = (*PAYEES, *BILL_PAYERS, *STANDING_PAYERS)
OPENING_MINOR = 5_000_000
AMOUNT_MINOR = 1_000
PAYOUT_CLIENTS, BILL_CLIENTS = 2, 1
THINK_S, RETRY_S, CALL_S = 1.0, 0.25, 10.0
END_S_MAX = 120.0  # for the requests that are unfinished when the traffic stops
_BILLS = "vtpass"  # The other traffic buys airtime from the same simulator.
# The simulator refuses a meter that ends in 997, and fails one that ends in 998 after it has accepted the order.
_METER_ENDINGS = ("123", "123", "997", "123", "998")


def create_standing_orders(caller: Caller, first_day: int) -> None:
    """Give each of the standing payers a daily order to the next one. Raises KibubuError."""
    for payer, payee in itertools.pairwise([*STANDING_PAYERS, STANDING_PAYERS[0]]):
        terms = standing_orders_pb2.Terms(
            kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payee=payee, amount_minor=AMOUNT_MINOR, currency=CURRENCY,
            every_days=1, first_day=first_day,
        )  # fmt: skip
        quote = ask_leader(caller, standing_orders_pb2.QuoteStandingOrderRequest(msisdn=payer, terms=terms))
        request = standing_orders_pb2.CreateStandingOrderRequest(
            request_id=fixed_id(f"soak order {payer}"), msisdn=payer, terms=terms, pin=demo.DEMO_PIN,
            quote_digest=quote.order.quote_digest,
        )  # fmt: skip
        created = ask_leader(caller, request)
        if created.status_name != "ok":
            raise KibubuError(f"the standing order of {payer}: {created.status_name}")


def last_paid_day(caller: Caller) -> int:
    """Return the last day whose standing orders have all been attempted, or 0."""
    runs = ask_leader(caller, standing_orders_pb2.ListRunsRequest(currency=CURRENCY)).runs
    return int(runs[0].day) if runs else 0


class BusinessTraffic(Activity):
    """Sends payouts and pays bills. Each request is retried with its ID until it is answered."""

    def __init__(self, layout: Layout, client: Client, numbers: dict[str, int]) -> None:
        super().__init__()
        self._client, self._numbers = client, numbers
        self._api, self._simulator = f"http://{layout.api_edge_address}/v1.2/mm", f"http://{layout.simulator_address}/"
        self._give_up_s = float("inf")
        self.payouts: list[Payout] = []
        self.bills: list[UtilityBill] = []
        self.orders: dict[int, tuple[str, str]] = {}  # the provider's orders by number: the meter and the status

    def stop(self) -> None:
        super().stop()
        self._give_up_s = time.monotonic() + END_S_MAX

    async def run(self) -> None:
        async with self._session() as self._http:
            steps = [*[self._pay_out] * PAYOUT_CLIENTS, *[self._pay_bill] * BILL_CLIENTS, self._read_orders]
            await asyncio.gather(*map(self._repeat, steps))

    async def read_last_orders(self) -> None:
        async with self._session() as self._http:
            await self._read_orders()

    def _session(self) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(headers={"X-API-Key": sandbox.SECRET}, timeout=aiohttp.ClientTimeout(CALL_S))

    async def _repeat(self, step: Callable[[], Awaitable[None]]) -> None:
        while not self._stopping.is_set():
            await step()
            await self.pause(THINK_S)

    async def _pay_out(self) -> None:
        shillings, turn = divmod(len(self.payouts), len(PAYEES))
        payout = Payout(str(uuid.uuid4()), self._numbers[PAYEES[turn]], AMOUNT_MINOR + shillings * 100)
        self.payouts.append(payout)
        body = {
            "amount": str(payout.amount_minor // 100), "currency": CURRENCY,
            "debitParty": [{"key": "accountid", "value": sandbox.PAYBILL}],
            "creditParty": [{"key": "msisdn", "value": PAYEES[turn]}],
        }  # fmt: skip
        state_id = ""
        while payout.status not in (COMPLETED, FAILED) and time.monotonic() < self._give_up_s:
            if state_id:
                payout.status = (await self._call(f"{self._api}/requeststates/{state_id}")).get("status", payout.status)
            else:
                accepted = await self._call(f"{self._api}/transactions/type/disbursement", body, payout.correlation_id)
                state_id = accepted.get("serverCorrelationId", "")
            await asyncio.sleep(RETRY_S)

    async def _pay_bill(self) -> None:
        count = len(self.bills)
        payer, meter = (
            BILL_PAYERS[count % len(BILL_PAYERS)],
            f"1{count:07}{_METER_ENDINGS[count % len(_METER_ENDINGS)]}",
        )
        request = payment_request(payer, meter, AMOUNT_MINOR, payments_pb2.PAYMENT_KIND_PAY_UTILITY)
        request.payment.institution = "water"
        bill = UtilityBill(int.from_bytes(request.payment.payment_id), meter)
        self.bills.append(bill)
        while not bill.was_answered and time.monotonic() < self._give_up_s:
            try:
                outcome = await self._client.pay(request)
            except KibubuError:
                await asyncio.sleep(RETRY_S)
            else:
                bill.was_answered = bool(outcome.position)  # A refusal without a position was not logged.
                return

    async def _read_orders(self) -> None:
        """Collect the provider's orders, of which it lists only the most recent."""
        listed = (await self._call(self._simulator)).get("orders", ())
        self.orders |= {one["number"]: (one["recipient"], one["status"]) for one in listed if one["provider"] == _BILLS}

    async def _call(self, url: str, body: object = None, correlation_id: str = "") -> dict[str, Any]:
        """Return the JSON of a successful response, and nothing after any failure."""
        headers = {"X-CorrelationID": correlation_id} if correlation_id else {}
        try:
            async with self._http.request("POST" if body else "GET", url, json=body, headers=headers) as response:
                return dict(json.loads(await response.read())) if response.ok else {}
        except aiohttp.ClientError, TimeoutError:
            return {}
