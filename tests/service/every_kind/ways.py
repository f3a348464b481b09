"""How each kind of payment is asked for, between whom, and what must have happened before it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from kibubu.bulk.v1 import bulk_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import Signer
from node.products.airtime.jobs import AirtimeRunner, SimulatedProvider
from node.products.bulk.records import (
    Batches,
    decision_command,
    header_of,
    lines_of,
    part_commands,
    parts_of,
    put_record,
    rows_in,
)
from node.products.bulk.servicer import BulkServicer
from node.products.pay_requests.records import PayRequests
from node.service.payments.stages.outcome import refusal
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.leader import Leader, servicer_parts
from tests.service.one_node import PIN, raw
from tests.service.town import CURRENCY, KES, MINOR, UGX, Party, Town

CUSTOMER, AGENT, TILL, PAYBILL = AccountKind.CUSTOMER, AccountKind.AGENT, AccountKind.TILL, AccountKind.PAYBILL
PEOPLE = (CUSTOMER, AGENT, TILL, PAYBILL)
AMOUNT, PART, OPENING = 1_200, 500, 20_000  # shillings
Outcome = payments_pb2.Outcome
_BY_NUMBER = (PaymentKind.PAY_TILL, PaymentKind.PAY_BILL, PaymentKind.CASH_OUT, PaymentKind.AGENT_FLOAT)


@dataclass
class Case:
    """One payment that is about to be made."""

    town: Town
    leader: Leader
    ledger: int
    payer: Any = None  # a Party; None = the operator
    payee: Any = None
    request: dict[str, Any] = field(default_factory=dict)
    original: int = 0  # the id of a payment before it
    batch_id: str = ""
    phone: str = ""  # of somebody without an account
    shillings: int = AMOUNT

    @property
    def amount_minor(self) -> int:
        return self.shillings * MINOR[self.ledger]

    async def pay(self, number: int, pin: str = PIN, **changes: Any) -> Outcome:
        return await self.leader.pay(number, pin=pin, **({"currency": CURRENCY[self.ledger]} | changes))


def signed_by(party: Party) -> dict[str, str]:
    """As a request names who pays: an agent or a shop by its number."""
    return {"payer_msisdn": "", "payer": party.number} if party.number else {"payer_msisdn": party.phone}


class Way:
    """A payment from one party straight to another."""

    signer = Signer.PAYER
    is_covered = False  # its money is reserved before
    has_pin = True  # else a key stands for the signer's

    def __init__(self, kind: PaymentKind, payer: AccountKind = CUSTOMER, **request: Any) -> None:
        self.kind, self.payer, self.request = kind, payer, request

    def leader(self, town: Town) -> Leader:
        return town.leader()

    def payment_id(self, number: int) -> int:
        return number

    def people(self, case: Case, payee: AccountKind, tier: int) -> None:
        (case.payer,) = case.town.parties([self.payer], case.ledger, shillings=OPENING, tier=tier)
        (case.payee,) = case.town.parties([payee], case.ledger, shillings=OPENING)

    async def before(self, case: Case) -> None:
        """What must have happened."""

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        payee = (case.payee.number or "0") if self.kind in _BY_NUMBER else case.payee.phone
        request = {"kind": int(self.kind), "payee": payee, "amount_minor": case.amount_minor}
        return await case.pay(number, pin, **(signed_by(case.payer) | request | self.request))

    async def finish(self, case: Case, number: int) -> Outcome | None:
        """What ends it where it only reserves; the outcome that somebody was told."""
        return None

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        """By whoever was paid."""
        return await reverse(case, case.payee, number, original, amount_minor)


async def reverse(case: Case, who: Party, number: int, original: bytes, amount_minor: int, pin: str = PIN) -> Outcome:
    request = {"kind": int(PaymentKind.REVERSAL), "payee": "", "amount_minor": amount_minor}
    return await case.pay(number, pin, original_payment_id=original, **(signed_by(who) | request))


class Airtime(Way):
    """`waits`: for a provider."""

    def __init__(self, *, waits: bool) -> None:
        super().__init__(PaymentKind.BUY_AIRTIME, payee="0712000007")
        self.waits = waits

    def leader(self, town: Town) -> Leader:
        return town.leader(airtime_waits=self.waits)

    async def finish(self, case: Case, number: int) -> Outcome | None:
        if self.waits:
            leader, node = case.leader, case.town.node
            runner = AirtimeRunner(node, node.store, leader.view, leader.admission, SimulatedProvider())
            while await runner.poll():
                pass
        return None

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        return await reverse(case, case.payer, number, original, amount_minor)


class Voucher(Way):
    """For a number that nobody has."""

    def __init__(self) -> None:
        super().__init__(PaymentKind.SEND_TO_UNREGISTERED)

    def people(self, case: Case, payee: AccountKind, tier: int) -> None:
        super().people(case, payee, tier)
        case.phone = case.town.new_phone(case.ledger)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        request = {"kind": int(self.kind), "payee": case.phone, "amount_minor": case.amount_minor}
        return await case.pay(number, pin, **(signed_by(case.payer) | request))

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        return await reverse(case, case.payer, number, original, amount_minor)


class Request(Way):
    """A shop asks, the customer pays."""

    def __init__(self) -> None:
        super().__init__(PaymentKind.PAY_REQUEST)

    async def before(self, case: Case) -> None:
        case.original = next(case.town.ids)
        requests = PayRequests(case.leader.view)
        asked = payments_pb2.RequestPaymentRequest(
            pay_request_id=raw(case.original), merchant=case.payee.number, payer_msisdn=case.payer.phone,
            amount_minor=case.amount_minor, currency=CURRENCY[case.ledger], expire_s=7 * 24 * 3_600,
        )  # fmt: skip
        new = requests.checked(asked)
        assert isinstance(new, payments_pb2.PayRequest), new
        await case.leader.admission.submit(commands=requests.commands(new, requests.account_of(new)))

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        request = {"kind": int(self.kind), "payee": "", "amount_minor": 0, "original_payment_id": raw(case.original)}
        return await case.pay(number, pin, **(signed_by(case.payer) | request))


class Remittance(Way):
    def __init__(self) -> None:
        super().__init__(PaymentKind.REMITTANCE)
        self.quote = b""

    async def before(self, case: Case) -> None:
        self.quote = case.leader.quote(**self.asked(case)).quote

    def people(self, case: Case, payee: AccountKind, tier: int) -> None:
        super().people(case, payee, tier)
        (case.payee,) = case.town.parties([payee], UGX if case.ledger == KES else KES, shillings=OPENING)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        request = self.asked(case)
        offered = case.leader.quote(**request)
        self.quote = offered.quote or self.quote
        if not self.quote:
            return refusal(PaymentStatus(offered.status))
        return await case.pay(number, pin, quote=self.quote, **request)

    def asked(self, case: Case) -> dict[str, Any]:
        return signed_by(case.payer) | {
            "kind": int(self.kind), "payee": case.payee.phone, "amount_minor": case.amount_minor,
            "payee_currency": CURRENCY[case.payee.ledger], "currency": CURRENCY[case.ledger],
        }  # fmt: skip

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        return await reverse(case, case.payer, number, original, amount_minor)


class Salary(Way):
    """The only row of a batch that two persons stand for."""

    signer = Signer.NOBODY

    def __init__(self) -> None:
        super().__init__(PaymentKind.BULK_PAYOUT, PAYBILL)

    async def before(self, case: Case) -> None:
        case.batch_id = f"batch-{next(case.town.ids)}"
        row = bulk_pb2.Row(row=1, payee=case.payee.phone, amount_minor=case.amount_minor, **self.request)
        request = bulk_pb2.SubmitBatchRequest(
            batch_id=case.batch_id, payer=f"paybill:{case.payer.number}", currency=CURRENCY[case.ledger], rows=[row]
        )
        parts = parts_of(lines_of(request.rows, request.currency))
        header = put_record(case.batch_id, header_of(request, parts, rows_in(parts)), "amina")
        await case.leader.admission.submit(commands=[*part_commands(case.batch_id, parts, 0, "amina"), header])
        stored = Batches(case.town.node.store, case.leader.view).find(case.batch_id)
        assert stored is not None
        approved = decision_command(case.batch_id, stored.batch.digest, "baraka", approve=True)
        await case.leader.admission.submit(commands=[approved])

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        leader, node = case.leader, case.town.node
        guard, barrier = Guard(node, leader.metrics, lambda: ""), ReadBarrier(node, lambda: "")
        servicer = BulkServicer(servicer_parts(leader.view, leader.pipeline, leader.admission, barrier, guard))
        request = bulk_pb2.PayRowsRequest(batch_id=case.batch_id, first_row=1, count=1)
        answer = await servicer.PayRows(request, None)
        if answer.status == bulk_pb2.BULK_STATUS_INSUFFICIENT_FUNDS:
            return refusal(PaymentStatus.INSUFFICIENT_FUNDS)
        return answer.rows[0].outcome
