"""Makes payments during a chaos run, answers step-up challenges, stops payments, and records every answer.

The agents, shops and customers form separate groups, which can trade concurrently.

It retries with the same ID until there is an answer, and sometimes even after one.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from kibubu.payments.v1 import payments_pb2 as pb

from cluster.chaos.checker.payments import CHALLENGED, PAY_REQUEST, Attempt, StopAttempt
from cluster.chaos.checker.records import Outcome
from cluster.chaos.history import Activity, outcome_of
from cluster.setup import demo
from cluster.setup.demo import DemoAccount
from kibubu_client import Client, InvalidRequestError, KibubuError, NotAppliedError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.vocabulary import AccountKind

GROUP_COUNT = 6
OPENING_MINOR = 50_000_000
_UGX_ISSUANCE = next(one for one in demo.ABROAD if one.value == "UGX/issuance")
_SYSTEM = (
    _UGX_ISSUANCE,
    DemoAccount("Fees", "system", "UGX/fees", AccountKind.FEE_REVENUE, ledger=demo.LEDGER_UGX),
    DemoAccount("Excise duty", "system", "UGX/excise", AccountKind.EXCISE_DUTY, ledger=demo.LEDGER_UGX),
)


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


TRIES_MAX = 6
AGAIN_SHARE = 0.15
SHILLINGS_MIN, SHILLINGS_MAX = 200, 900
T = TypeVar("T")
_K = pb.PaymentKind
_CHECK_IT, _YES, _NO = "9", "1", "2"


class Trader(Activity):
    """Makes payments as customers do, and records the answer to each attempt."""

    def __init__(self, client: Client, seed: int) -> None:
        super().__init__()
        self._client = client
        self._random = random.Random(seed)
        self.attempts: list[Attempt] = []
        self.stops: list[StopAttempt] = []
        self._paid: dict[str, str] = {}  # Each payer's most recent payee.
        self.done: list[tuple[str, str]] = []  # what was tried, and how it was answered
        self.refused_calls: list[str] = []  # Invalid requests, which are bugs in the test.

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
        self.done.append((_K.Name(kind)[13:].lower(), answer.status_name if answer is not None else "unknown"))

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
            outcome = await self._client.pay(request)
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
                response = await self._client.stop_payment(request)
            except KibubuError as error:
                outcome = Outcome.NOT_APPLIED if isinstance(error, NotAppliedError) else Outcome.UNKNOWN
                self.stops.append(StopAttempt(number, outcome, by_payer=by_payer))
                continue
            self.stops.append(StopAttempt(number, Outcome.ACKNOWLEDGED, response.status_name, by_payer))
            self.done.append(("stop", response.status_name))
            return
        self.done.append(("stop", "unknown"))

    async def quote(self, **fields: Any) -> pb.QuotePaymentResponse | None:
        payment = pb.Payment(kind=_K.PAYMENT_KIND_REMITTANCE, currency="KES", **fields)
        with contextlib.suppress(KibubuError):
            return await self._client.quote(payment)
        return None

    async def ask(self, group: TradingGroup) -> bytes:
        """Send a shop's request to pay and return its ID, even if the call failed."""
        request_id = new_id()
        with contextlib.suppress(KibubuError):
            await self._client.request_payment(
                pb.RequestPaymentRequest(
                    pay_request_id=request_id, merchant=group.till, payer_msisdn=group.customers[0],
                    amount_minor=self.amount_minor(), currency="KES",
                )
            )  # fmt: skip
        return request_id

    async def decline(self, group: TradingGroup, request_id: bytes) -> None:
        with contextlib.suppress(KibubuError):
            await self._client.decline_pay_request(request_id, group.customers[0])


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
