"""Generates the other kinds of payment during a chaos run, some deliberately duplicated, raced or excessive.

Payments are also cancelled: in time, at the last moment, too late, or by a stranger. Bulk batches are submitted,
approved and paid despite the faults.

They are cash in and out, float, vouchers, refunds, reversals, requests to pay, airtime, payouts and remittances. Each
payer retries with the same ID until there is an answer, and sometimes even after one.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, TypeVar

from kibubu.bulk.v1 import bulk_pb2
from kibubu.config.v1 import config_pb2
from kibubu.payments.v1 import payments_pb2 as pb

from cluster.chaos.checker.payments import CHALLENGED, PAY_REQUEST, Attempt, Row, StopAttempt
from cluster.chaos.checker.records import Outcome
from cluster.chaos.history import Activity, outcome_of
from cluster.fraud import models
from cluster.harness.customers import create_alike, customer
from cluster.harness.probes import wait_for
from cluster.setup import demo
from cluster.setup.demo import DemoAccount
from kibubu_client import Client, InvalidRequestError, NotAppliedError
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import batches
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.calls import Caller, ask_leader, operator_caller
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


GROUP_COUNT = 6
OPENING_MINOR = 50_000_000
_UGX_ISSUANCE = next(one for one in demo.ABROAD if one.value == "UGX/issuance")
_SYSTEM = (
    _UGX_ISSUANCE,
    DemoAccount("Fees", "system", "UGX/fees", AccountKind.FEE_REVENUE, ledger=demo.LEDGER_UGX),
    DemoAccount("Excise duty", "system", "UGX/excise", AccountKind.EXCISE_DUTY, ledger=demo.LEDGER_UGX),
)

TRIES_MAX = 6
AGAIN_SHARE = 0.15
SHILLINGS_MIN, SHILLINGS_MAX = 200, 900
T = TypeVar("T")
_CHECK_IT, _YES, _NO = "9", "1", "2"

EMPLOYER_PAYBILL = "777001"
EMPLOYER_OPENING_MINOR = 500_000_000
BATCH_ROWS, BATCHES_MAX = 20, 500
BATCH_PAUSE_S_MIN = 2.0
_MAKER, _CHECKER = "chaos-maker", "chaos-checker"
_CALL_S = 8.0


@dataclass(frozen=True, slots=True)
class TradingGroup:
    customers: tuple[str, str, str]
    agents: tuple[str, str]
    till: str
    shop_phone: str
    abroad: str
    senders: tuple[str, str]  # in Uganda, where a send may be stopped
    is_challenged: bool  # Whether its customers get step-up challenges.


def groups() -> list[TradingGroup]:
    return [
        TradingGroup(
            (f"2547410{n:03}01", f"2547410{n:03}02", f"2547410{n:03}03"), (f"31{n:03}", f"32{n:03}"), f"51{n:04}",
            f"2547420{n:03}01", f"2567740{n:03}01", (f"2567741{n:03}01", f"2567741{n:03}02"), n > GROUP_COUNT // 2,
        )
        for n in range(1, GROUP_COUNT + 1)
    ]  # fmt: skip


def create_groups(caller: Caller) -> dict[str, int]:
    """Create all groups' accounts if needed, and return their account numbers by handle."""
    accounts = list(_SYSTEM)
    for group in groups():
        kinds = [(AccountKind.CUSTOMER, "msisdn", one, "") for one in group.customers]
        kinds += [(AccountKind.AGENT, "agent", one, f"2547430{one}") for one in group.agents]
        kinds.append((AccountKind.TILL, "till", group.till, group.shop_phone))
        accounts += [
            DemoAccount(f"T {value}", key, value, kind, pin=demo.DEMO_PIN, opening_minor=OPENING_MINOR, phone=phone)
            for kind, key, value, phone in kinds
        ]
        accounts += [_ugandan(group.abroad), *(_ugandan(one, OPENING_MINOR) for one in group.senders)]
    numbers = demo.create_accounts(caller, accounts)
    return {handle: number for handle, number in numbers.items() if handle.isdecimal()}  # Omit the system accounts.


def _ugandan(msisdn: str, opening_minor: int = 0) -> DemoAccount:
    return DemoAccount(
        f"T {msisdn}", "msisdn", msisdn, AccountKind.CUSTOMER, pin=demo.DEMO_PIN, opening_minor=opening_minor,
        ledger=demo.LEDGER_UGX,
    )  # fmt: skip


def never_challenged() -> list[str]:
    """Return the phone numbers of the groups that get no step-up challenges."""
    return [one for group in groups() if not group.is_challenged for one in (*group.customers, *group.senders)]


class Trader(Activity):
    """Makes payments as customers do, in groups that trade concurrently, and records the answer to each attempt."""

    def __init__(self, client: Client, seed: int) -> None:
        super().__init__()
        self.client = client
        self._random = random.Random(seed)
        self.attempts: list[Attempt] = []
        self.stops: list[StopAttempt] = []
        self._paid: dict[str, str] = {}  # Each payer's most recent payee.
        self.done: list[tuple[str, str]] = []  # what was tried, and how it was answered
        self.refused_calls: list[str] = []  # Invalid requests, which are bugs in the test.

    async def run(self) -> None:
        await asyncio.gather(*map(self._trade, groups()))

    async def _trade(self, group: TradingGroup) -> None:
        while not self._stopping.is_set():
            for act in self._random.sample(ACTS, len(ACTS)):
                if self._stopping.is_set():
                    return
                await act(self, group)
                await self.pause(THINK_S * self._random.uniform(0.2, 1.0))

    def amount_minor(self) -> int:
        return self._random.randint(SHILLINGS_MIN, SHILLINGS_MAX) * 100

    def chance(self, share: float) -> bool:
        return self._random.random() < share

    def one_of(self, choices: Sequence[T]) -> T:
        return self._random.choice(choices)

    async def pay(
        self, kind: pb.PaymentKind.ValueType, *, secret: str = "", quoted_minor: int = 0,
        currency: str = "KES", payment_id: bytes = b"", **fields: Any,
    ) -> pb.Outcome | None:  # fmt: skip
        """Make a payment, answering any challenge. Return its outcome, or None if there was no answer."""
        payment = pb.Payment(payment_id=payment_id or new_id(), kind=kind, currency=currency, **fields)
        request = pb.MakePaymentRequest(payment=payment, pin=demo.DEMO_PIN, secret=secret)
        answer = await self._until_answered(request, quoted_minor)
        if answer is not None and answer.status_name == CHALLENGED:
            self._note(kind, answer)
            answer = await self._meet_challenge(request, answer, quoted_minor)
        if answer is not None and self.chance(AGAIN_SHARE):
            await self._once(request, quoted_minor)
        self._note(kind, answer)
        if answer is not None and answer.status_name == "ok":
            self._paid[payment.payer_msisdn] = payment.payee
        return answer

    async def pay_some(self, kind: pb.PaymentKind.ValueType, **fields: Any) -> pb.Outcome | None:
        """Pay a random amount."""
        return await self.pay(kind, amount_minor=self.amount_minor(), **fields)

    def _note(self, kind: pb.PaymentKind.ValueType, answer: pb.Outcome | None) -> None:
        self.done.append(
            (pb.PaymentKind.Name(kind)[13:].lower(), answer.status_name if answer is not None else "unknown")
        )

    async def _meet_challenge(
        self, request: pb.MakePaymentRequest, challenge: pb.Outcome, quoted_minor: int
    ) -> pb.Outcome | None:
        """Answer a challenge: mostly correctly, sometimes wrongly or not at all, and sometimes twice at once."""
        payment = request.payment
        answer_kind = self._random.choices(("right", "wrong", "yes", "wait", ""), (60, 10, 10, 5, 15))[0]
        if not answer_kind:
            return challenge
        answer_kinds = [answer_kind, "wrong"] if self.chance(AGAIN_SHARE) else [answer_kind]
        outcomes = await asyncio.gather(
            *(self._answer(payment, challenge.question, one, quoted_minor) for one in answer_kinds)
        )
        return outcomes[0]

    async def _answer(
        self, payment: pb.Payment, question: int, answer_kind: str, quoted_minor: int
    ) -> pb.Outcome | None:
        typed, answer_kind = answer_to(question, answer_kind, payment.payee, self._paid.get(payment.payer_msisdn, ""))
        request = pb.MakePaymentRequest(payment=payment, answer=typed)
        return await self._until_answered(request, quoted_minor, answer_kind)

    async def _until_answered(
        self, request: pb.MakePaymentRequest, quoted_minor: int, answer_kind: str = ""
    ) -> pb.Outcome | None:
        for _ in range(TRIES_MAX):
            if (answer := await self._once(request, quoted_minor, answer_kind)) is not None:
                return answer
        return None

    async def _once(
        self, request: pb.MakePaymentRequest, quoted_minor: int, answer_kind: str = ""
    ) -> pb.Outcome | None:
        number, kind = int.from_bytes(request.payment.payment_id, "big"), int(request.payment.kind)
        about = int.from_bytes(request.payment.original_payment_id, "big") if kind == PAY_REQUEST else 0
        try:
            outcome = await self.client.pay(request)
        except KibubuError as error:
            if isinstance(error, InvalidRequestError):
                self.refused_calls.append(str(error))
            self.attempts.append(Attempt(number, kind, outcome_of(error), request=about, answer=answer_kind))
            return None
        if outcome.position:  # an outcome that is not in the log may differ on a retry
            self.attempts.append(
                Attempt(
                    number, kind, Outcome.ACKNOWLEDGED, outcome.status_name, outcome.amount_minor, outcome.fee_minor,
                    outcome.receipt, quoted_minor, about, answer_kind,
                )
            )  # fmt: skip
        return outcome

    async def stop_payment(self, payer: str, payment_id: bytes, currency: str, *, by_payer: bool = True) -> None:
        """Try to stop a payment until there is an answer, and record each attempt."""
        number = int.from_bytes(payment_id, "big")
        request = pb.StopPaymentRequest(payer_msisdn=payer, currency=currency, payment_id=payment_id)
        for _ in range(TRIES_MAX):
            try:
                response = await self.client.stop_payment(request)
            except KibubuError as error:
                outcome = Outcome.NOT_APPLIED if isinstance(error, NotAppliedError) else Outcome.UNKNOWN
                self.stops.append(StopAttempt(number, outcome, by_payer=by_payer))
                continue
            self.stops.append(StopAttempt(number, Outcome.ACKNOWLEDGED, response.status_name, by_payer))
            self.done.append(("stop", response.status_name))
            return
        self.done.append(("stop", "unknown"))

    async def ask(self, group: TradingGroup) -> bytes:
        """Send a shop's request to pay and return its ID, even if the call failed."""
        request_id = new_id()
        request = pb.RequestPaymentRequest(
            pay_request_id=request_id, merchant=group.till, payer_msisdn=group.customers[0], currency="KES"
        )
        request.amount_minor = self.amount_minor()
        with contextlib.suppress(KibubuError):
            await self.client.request_payment(request)
        return request_id

    async def decline(self, group: TradingGroup, request_id: bytes) -> None:
        with contextlib.suppress(KibubuError):
            await self.client.decline_pay_request(request_id, group.customers[0])


def answer_to(question: int, answer_kind: str, payee: str, paid_before: str) -> tuple[str, str]:
    """Return the input for an answer of the wanted kind, and the kind that it really is.

    If the right answer is unknown, the input asks for an analyst's check instead.
    """
    about = payee if question == pb.QUESTION_RECEIVER_DIGITS else paid_before
    if answer_kind == "wait" or (answer_kind == "right" and _is_about_digits(question) and len(about) < 3):
        return _CHECK_IT, "wait"
    if not _is_about_digits(question):
        return (_NO, "right") if answer_kind == "right" else (_YES, "yes")
    if answer_kind == "right":
        return about[-3:], "right"
    return "998" if payee.endswith("999") else "999", "wrong"  # No test phone number ends in these digits.


def _is_about_digits(question: int) -> bool:
    return question in (pb.QUESTION_RECEIVER_DIGITS, pb.QUESTION_RECENT_DIGITS)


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
    answer = ask_leader(caller, request)
    if answer.status not in (COMMAND_OK, COMMAND_EXISTS):
        raise KibubuError(f"{kind}: {answer.status_name}")


def until_ended(caller: Caller, senders: Sequence[str]) -> None:
    """Wait until no send can still be stopped, or a minute at most. The checker reports any that never ends."""
    wait_for(lambda: not any(_has_stoppable(caller, one) for one in senders), _END_S_MAX)


def _has_stoppable(caller: Caller, msisdn: str) -> bool:
    return bool(ask_leader(caller, pb.ListStoppableRequest(msisdn=msisdn, currency=UGX)).payments)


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
        refund = partial(trade.pay, pb.PAYMENT_KIND_REFUND, payer=group.till, original_receipt=paid.receipt)
        await asyncio.gather(*(refund(amount_minor=amount_minor * 6 // 10) for _ in range(2)))
        await refund(amount_minor=amount_minor * 6 // 10)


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
    stranger = f"25475{trade.one_of(range(1 << 22)):07d}"
    sent = await trade.pay_some(pb.PAYMENT_KIND_SEND_TO_UNREGISTERED, payer_msisdn=group.customers[0], payee=stranger)
    if sent is None or not sent.voucher_secret or trade.chance(0.2):
        return
    redeem = partial(trade.pay, pb.PAYMENT_KIND_REDEEM_VOUCHER, original_receipt=sent.receipt)
    if trade.chance(0.2):
        await redeem(secret=f"{(int(sent.voucher_secret) + 1) % 10**6:06}", payer=group.agents[0])
    await asyncio.gather(*(redeem(secret=sent.voucher_secret, payer=agent) for agent in group.agents))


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
    try:
        quote = await trade.client.quote(
            pb.Payment(kind=pb.PAYMENT_KIND_REMITTANCE, currency="KES", amount_minor=wanted_minor, **wanted)
        )
    except KibubuError:
        return
    if not quote.quote:
        return
    promise: dict[str, Any] = {"quote": quote.quote, "quoted_minor": quote.payee_amount_minor}
    await trade.pay(pb.PAYMENT_KIND_REMITTANCE, amount_minor=wanted_minor, **wanted, **promise)
    if trade.chance(0.2):  # A quote must not be valid for another amount.
        await trade.pay(pb.PAYMENT_KIND_REMITTANCE, amount_minor=wanted_minor + 100, **wanted, **promise)


Act = Callable[[Trader, TradingGroup], Awaitable[None]]
ACTS: tuple[Act, ...] = (
    _cash, _float, _pay_out, _airtime, _refund, _reversal, _voucher, _request, _abroad, _send_and_stop,
)  # fmt: skip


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
                self._batches.append(self._next(len(self._batches) + 1))
                while not self._stopping.is_set():
                    try:
                        _go_through(maker, checker, self._batches[-1])
                        break
                    except KibubuError, batches.BatchStoppedError:  # Retry from the start; every step is idempotent.
                        self._stopping.wait(0.2)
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
        return operator_caller(self._layout, name, deadline_s=_CALL_S)


def _go_through(maker: Caller, checker: Caller, batch: bulk_pb2.SubmitBatchRequest) -> None:
    answer = ask_leader(maker, batch)
    if answer.problems:
        raise KibubuError(str(answer.problems[0]))
    batches.check(answer.status)
    stored = batches.batch_of(checker, batch.batch_id)
    if stored.state == bulk_pb2.BATCH_STATE_SUBMITTED:
        decision = bulk_pb2.DecideBatchRequest(batch_id=batch.batch_id, approve=True, digest=stored.digest)
        decided = ask_leader(checker, decision)
        if decided.status != bulk_pb2.BULK_STATUS_BATCH_WAS_DECIDED:
            batches.check(decided.status)
    batches.run(maker, batches.batch_of(maker, batch.batch_id), lambda _: None)
