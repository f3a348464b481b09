"""Generates the other kinds of payment during a chaos run, some deliberately duplicated, raced or excessive.

Payments are also cancelled: in time, at the last moment, too late, or by a stranger. Bulk batches are submitted,
approved and paid despite the faults.

They are cash in and out, float, vouchers, refunds, reversals, requests to pay, airtime, payouts and remittances. Each
payer retries with the same ID until there is an answer, and sometimes even after one.
"""

from __future__ import annotations

import asyncio
import random
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any

from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc
from kibubu.config.v1 import config_pb2, config_pb2_grpc
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.payments.v1 import payments_pb2_grpc

from cluster.chaos.checker.payments import Row
from cluster.chaos.trader import Trader, TradingGroup, groups
from cluster.fraud import models
from cluster.harness.customers import create_alike, customer
from cluster.harness.probes import wait_for
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import batches
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import fixed_id, new_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import COMMAND_EXISTS, COMMAND_OK, AccountKind

THINK_S = 1.0
STOP_S = 3
UGX = "UGX"
_END_S_MAX = 60.0
_HOW = ("not", "at once", "twice at once", "by a stranger", "at the last moment", "too late")
_ASK_ALL = ("challenge_from=0", "challenge_friction_minor=0")
_TARIFF = f"""
name = "Uganda, for a chaos run"
currency = "UGX"
ledger = 800
effective_date = 2020-01-01
utc_offset_minutes = 180
excise_percent = 15

[send_money]
stop_s = {STOP_S}
bands = [[1, 50000, 500], [50001, 5000000, 1500]]
"""


def configure_cancellations(caller: Caller, never_challenged: Sequence[str]) -> None:
    """Allow sends in Uganda to be stopped, and challenge every payment. Raises KibubuError.

    The phones in `never_challenged` are on the allow list, so the fraud check never challenges, holds or refuses them.
    """
    _put(caller, "tariff", _TARIFF)
    models.change_thresholds(caller, _ASK_ALL, "chaos")
    listed = (f'[[lists]]\nmsisdn = "{one}"\nverdict = "allow"\nuntil = 2099-12-31\n' for one in never_challenged)
    _put(caller, "fraud_rules", "\n".join(listed))


def _put(caller: Caller, kind: str, body: str) -> None:
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id(f"chaos {kind}"), kind=kind, body=body.encode(), author="chaos"
    )
    answer = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise KibubuError(f"{kind}: {answer.status_name}")


def until_ended(caller: Caller, senders: Sequence[str]) -> None:
    """Wait until no send can still be stopped, or a minute at most. The checker reports any that never ends."""
    wait_for(lambda: not any(_has_stoppable(caller, one) for one in senders), _END_S_MAX)


def _has_stoppable(caller: Caller, msisdn: str) -> bool:
    request = pb.ListStoppableRequest(msisdn=msisdn, currency=UGX)
    return bool(caller.leader(lambda c: payments_pb2_grpc.PaymentsServiceStub(c).ListStoppable, request).payments)


async def _send_and_stop(trader: Trader, group: TradingGroup) -> None:
    (payer, payee), payment_id = trader.one_of((group.senders, group.senders[::-1])), new_id()
    sent_s = time.monotonic()
    await trader.pay_some(
        pb.PAYMENT_KIND_SEND_MONEY, currency=UGX, payment_id=payment_id, payer_msisdn=payer, payee=payee
    )
    how = trader.one_of(_HOW)
    if how == "not":
        return
    if how == "by a stranger":
        await trader.stop_payment(payee, payment_id, UGX, by_payer=False)
        return
    if how in ("at the last moment", "too late"):
        left_s = sent_s + STOP_S - time.monotonic() + (1.5 if how == "too late" else 0.0)
        await trader.pause(max(left_s, 0.0))
    times = 1 if how == "at once" else 2
    await asyncio.gather(*(trader.stop_payment(payer, payment_id, UGX) for _ in range(times)))


class Trade(Trader):
    async def run(self) -> None:
        await asyncio.gather(*(self._live(group) for group in groups()))

    async def _live(self, group: TradingGroup) -> None:
        while not self._stopping.is_set():
            for act in self._random.sample(ACTS, len(ACTS)):
                if self._stopping.is_set():
                    return
                await act(self, group)
                await self.pause(THINK_S * self._random.uniform(0.2, 1.0))


async def _cash(trade: Trader, group: TradingGroup) -> None:
    agent, phone = group.agents[0], group.customers[0]
    await trade.pay_some(pb.PAYMENT_KIND_CASH_IN, payer=agent, payee=phone)
    await trade.pay_some(pb.PAYMENT_KIND_CASH_OUT, payer_msisdn=phone, payee=agent)


async def _float(trade: Trader, group: TradingGroup) -> None:
    await trade.pay_some(pb.PAYMENT_KIND_AGENT_FLOAT, payer=group.agents[0], payee=group.agents[1])


async def _pay_out(trade: Trader, group: TradingGroup) -> None:
    await trade.pay_some(pb.PAYMENT_KIND_MERCHANT_PAYOUT, payer=group.till, payee=group.customers[1])


async def _airtime(trade: Trader, group: TradingGroup) -> None:
    phone = group.customers[1]
    await trade.pay_some(pb.PAYMENT_KIND_BUY_AIRTIME, payer_msisdn=phone, payee=phone)


async def _refund(trade: Trader, group: TradingGroup) -> None:
    """Refund 60 % of a payment, twice at once and then again. Only one refund may succeed."""
    amount_minor = trade.amount_minor()
    paid = await trade.pay(
        pb.PAYMENT_KIND_PAY_TILL, payer_msisdn=group.customers[1], payee=group.till, amount_minor=amount_minor
    )
    if paid is not None and paid.receipt:
        back: dict[str, Any] = {
            "payer": group.till,
            "original_receipt": paid.receipt,
            "amount_minor": amount_minor * 6 // 10,
        }
        await asyncio.gather(*(trade.pay(pb.PAYMENT_KIND_REFUND, **back) for _ in range(2)))
        await trade.pay(pb.PAYMENT_KIND_REFUND, **back)


async def _reversal(trade: Trader, group: TradingGroup) -> None:
    """Request a payment's reversal twice at once, while the receiver withdraws cash. The receiver may then agree."""
    payer, receiver = group.customers[2], group.customers[1]
    sent = await trade.pay_some(pb.PAYMENT_KIND_SEND_MONEY, payer_msisdn=payer, payee=receiver)
    if sent is None or not sent.receipt:
        return
    back: dict[str, Any] = {"payer_msisdn": payer, "original_receipt": sent.receipt}
    reversals = await asyncio.gather(
        *(trade.pay(pb.PAYMENT_KIND_REVERSAL, **back) for _ in range(2)),
        trade.pay_some(pb.PAYMENT_KIND_CASH_OUT, payer_msisdn=receiver, payee=group.agents[1]),
    )
    reserved = [one for one in reversals[:2] if one is not None and one.receipt]
    if reserved and trade.chance(0.6):
        agree: dict[str, Any] = {"payer_msisdn": receiver, "original_receipt": reserved[0].receipt}
        await asyncio.gather(*(trade.pay(pb.PAYMENT_KIND_REVERSAL, **agree) for _ in range(2)))


async def _voucher(trade: Trader, group: TradingGroup) -> None:
    """Send a voucher and redeem it at two agents at once, sometimes after a wrong secret."""
    stranger = f"25475{random.getrandbits(22):07d}"
    sent = await trade.pay_some(pb.PAYMENT_KIND_SEND_TO_UNREGISTERED, payer_msisdn=group.customers[0], payee=stranger)
    if sent is None or not sent.voucher_secret or trade.chance(0.2):
        return
    if trade.chance(0.2):
        wrong = f"{(int(sent.voucher_secret) + 1) % 10**6:06}"
        await trade.pay(
            pb.PAYMENT_KIND_REDEEM_VOUCHER, secret=wrong, payer=group.agents[0], original_receipt=sent.receipt
        )
    shown = (
        trade.pay(
            pb.PAYMENT_KIND_REDEEM_VOUCHER, secret=sent.voucher_secret, payer=agent, original_receipt=sent.receipt
        )
        for agent in group.agents
    )
    await asyncio.gather(*shown)


async def _request(trade: Trader, group: TradingGroup) -> None:
    """Pay one request to pay twice at once, sometimes declining it at the same time."""
    request_id = await trade.ask(group)
    pay: dict[str, Any] = {"payer_msisdn": group.customers[0], "original_payment_id": request_id}
    acts: list[Awaitable[object]] = [trade.pay(pb.PAYMENT_KIND_PAY_REQUEST, **pay) for _ in range(2)]
    if trade.chance(0.3):
        acts.append(trade.decline(group, request_id))
    await asyncio.gather(*acts)


async def _abroad(trade: Trader, group: TradingGroup) -> None:
    wanted: dict[str, Any] = {"payer_msisdn": group.customers[2], "payee": group.abroad, "payee_currency": "UGX"}
    wanted_minor = trade.amount_minor()
    quote = await trade.quote(amount_minor=wanted_minor, **wanted)
    if quote is None or not quote.quote:
        return
    promise: dict[str, Any] = {"quote": quote.quote, "quoted_minor": quote.payee_amount_minor}
    await trade.pay(pb.PAYMENT_KIND_REMITTANCE, amount_minor=wanted_minor, **wanted, **promise)
    if trade.chance(0.2):  # A quote must not be valid for another amount.
        await trade.pay(pb.PAYMENT_KIND_REMITTANCE, amount_minor=wanted_minor + 100, **wanted, **promise)


Act = Callable[[Trader, TradingGroup], Awaitable[None]]
ACTS: tuple[Act, ...] = (
    _cash, _float, _pay_out, _airtime, _refund, _reversal, _voucher, _request, _abroad, _send_and_stop,
)  # fmt: skip


EMPLOYER_PAYBILL = "777001"
EMPLOYER_OPENING_MINOR = 500_000_000
BATCH_ROWS, BATCHES_MAX = 20, 500
BATCH_PAUSE_S_MIN = 2.0
_MAKER, _CHECKER = "chaos-maker", "chaos-checker"
_CALL_S = 8.0


def employer(caller: Caller) -> dict[str, int]:
    form = replace(customer("Employer", EMPLOYER_OPENING_MINOR), key="paybill", kind=AccountKind.PAYBILL)
    return create_alike(caller, form, [EMPLOYER_PAYBILL])


class BulkTraffic:
    """Submits and pays batches in its own thread, spread over a run of `seconds`.

    At the end every batch is run again, which must pay nothing twice.

    `numbers` maps the payees' phone numbers to account numbers.
    """

    def __init__(self, layout: Layout, numbers: dict[str, int], seconds: float) -> None:
        self._layout = layout
        self._pause_s = max(BATCH_PAUSE_S_MIN, seconds / BATCHES_MAX)
        self._numbers = numbers
        self._stopping = threading.Event()
        self._batches: list[bulk_pb2.SubmitBatchRequest] = []
        ensure_certificates(layout.certificates, [("operator", _MAKER), ("operator", _CHECKER)])

    def stop(self) -> None:
        self._stopping.set()

    def run(self) -> None:
        with self._caller(_MAKER) as maker, self._caller(_CHECKER) as checker:
            while not self._stopping.is_set() and len(self._batches) < BATCHES_MAX:
                batch = self._next(len(self._batches) + 1)
                self._batches.append(batch)
                self._pay(maker, checker, batch)
                self._stopping.wait(self._pause_s)

    def finish(self) -> list[Row]:
        """Finish paying every batch and return all rows. Raises KibubuError or BatchStoppedError."""
        with self._caller(_MAKER) as maker, self._caller(_CHECKER) as checker:
            rows: list[Row] = []
            for batch in self._batches:
                _go_through(maker, checker, batch)
                for one in batches.outcomes(maker, batches.batch_of(maker, batch.batch_id)):
                    paid = one.decided and one.outcome.status_name == "ok"
                    rows.append(Row(self._numbers[one.row.payee], one.row.amount_minor, paid))
            return rows

    def _pay(self, maker: Caller, checker: Caller, batch: bulk_pb2.SubmitBatchRequest) -> None:
        while not self._stopping.is_set():
            try:
                _go_through(maker, checker, batch)
                return
            except (KibubuError, batches.BatchStoppedError):  # Retry from the start; every step is idempotent.
                self._stopping.wait(0.2)

    def _next(self, number: int) -> bulk_pb2.SubmitBatchRequest:
        phones: Sequence[str] = list(self._numbers)
        rows = [
            bulk_pb2.Row(row=at + 1, payee=phones[(number + at) % len(phones)], amount_minor=10_000 + number * 100 + at)
            for at in range(BATCH_ROWS)
        ]
        return bulk_pb2.SubmitBatchRequest(
            batch_id=f"chaos-{number}", payer=f"paybill:{EMPLOYER_PAYBILL}", currency="KES", rows=rows
        )

    def _caller(self, name: str) -> Caller:
        return Caller(
            self._layout.api_addresses, tls_paths(self._layout.certificates, "operator", name), deadline_s=_CALL_S
        )


def _go_through(maker: Caller, checker: Caller, batch: bulk_pb2.SubmitBatchRequest) -> None:
    answer = maker.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).SubmitBatch, batch)
    if answer.problems:
        raise KibubuError(str(answer.problems[0]))
    batches.check(answer.status)
    stored = batches.batch_of(checker, batch.batch_id)
    if stored.state == bulk_pb2.BATCH_STATE_SUBMITTED:
        decision = bulk_pb2.DecideBatchRequest(batch_id=batch.batch_id, approve=True, digest=stored.digest)
        decided = checker.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).DecideBatch, decision)
        if decided.status != bulk_pb2.BULK_STATUS_BATCH_WAS_DECIDED:
            batches.check(decided.status)
    batches.run(maker, batches.batch_of(maker, batch.batch_id), lambda _: None)
