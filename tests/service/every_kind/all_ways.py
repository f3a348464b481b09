"""Vouchers that are paid out, payments that are taken back, a look at the balance; and the names of all ways."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import Signer
from node.products.reversals.orders import propose_reversal
from node.products.savings import orders as savings
from node.service.payments.stages.outcome import refusal
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.servicers.payments import PaymentsServicer
from tests.service.every_kind.by_key import ByKey
from tests.service.every_kind.by_overdraft import Repayment
from tests.service.every_kind.by_partner import FromPartner, ToInstitution
from tests.service.every_kind.of_savings import OfSavings
from tests.service.every_kind.ways import (
    AGENT,
    CUSTOMER,
    OPENING,
    PAYBILL,
    TILL,
    Airtime,
    Case,
    Outcome,
    Remittance,
    Request,
    Salary,
    Voucher,
    Way,
    reverse,
    signed_by,
)
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.operations.instruments import CODE, MANDATE
from tests.service.town import CURRENCY


class Redemption(Way):
    """`to_account`: the number has an account by now; else an agent pays it out."""

    is_covered = True

    def __init__(self, *, to_account: bool) -> None:
        super().__init__(PaymentKind.REDEEM_VOUCHER)
        self.to_account, self.signer = to_account, Signer.NOBODY if to_account else Signer.PAYEE
        self.secret = ""

    def people(self, case: Case, payee: AccountKind, tier: int) -> None:
        case.phone = case.town.new_phone(case.ledger)
        if not self.to_account:
            (case.payee,) = case.town.parties([payee], case.ledger, shillings=OPENING)

    async def before(self, case: Case) -> None:
        (case.payer,) = case.town.parties([CUSTOMER], case.ledger, shillings=OPENING)  # who has sent it
        case.original = next(case.town.ids)
        request = {
            "kind": int(PaymentKind.SEND_TO_UNREGISTERED),
            "payee": case.phone,
            "amount_minor": case.amount_minor,
        }
        sent = await case.pay(case.original, **(signed_by(case.payer) | request))
        assert sent.status_name == "voucher_waits", sent
        self.secret = sent.voucher_secret
        if self.to_account:
            (case.payee,) = case.town.parties([CUSTOMER], case.ledger, shillings=OPENING, phone=case.phone)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        request = {"kind": int(self.kind), "payee": "", "amount_minor": 0, "original_payment_id": raw(case.original)}
        request |= signed_by(case.payee) if case.payee.kind is AGENT else {"payer_msisdn": case.payee.phone}
        return await case.pay(number, pin, secret=self.secret, **request)


class Return(Way):
    """A reversal. `by`: whose PIN it has; the original was a payment to the one who has to give now."""

    def __init__(
        self, by: Signer, payer: AccountKind = CUSTOMER, *, kind: PaymentKind = PaymentKind.REVERSAL, fee: bool = False
    ) -> None:
        super().__init__(kind, payer)
        self.signer, self.fee = by, fee

    async def before(self, case: Case) -> None:
        case.original = next(case.town.ids)
        originals = {
            CUSTOMER: PaymentKind.SEND_MONEY, AGENT: PaymentKind.CASH_IN,
            TILL: PaymentKind.MERCHANT_PAYOUT, PAYBILL: PaymentKind.MERCHANT_PAYOUT,
        }  # fmt: skip
        kind, payee, more = originals[case.payee.kind], case.payer.phone, {}
        if case.payer.kind in (TILL, PAYBILL):
            kind = PaymentKind.PAY_TILL if case.payer.kind is TILL else PaymentKind.PAY_BILL
            payee, more = case.payer.number, {"reference": "ACC 9"} if case.payer.kind is PAYBILL else {}
        request = {"kind": int(kind), "payee": payee, "amount_minor": case.amount_minor}
        paid = await case.pay(case.original, **(signed_by(case.payee) | request | more))
        assert paid.status_name == "ok", paid

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        if self.signer is Signer.NOBODY:
            order = propose_reversal(case.leader.view, number, case.original, 0, b"amina", return_fee=self.fee)
            return refusal(order) if isinstance(order, PaymentStatus) else await case.leader.pipeline.decide(order, "")
        who = case.payer if self.signer is Signer.PAYER else case.payee
        request = {"kind": int(self.kind), "payee": "", "amount_minor": 0, "original_payment_id": raw(case.original)}
        return await case.pay(number, pin, **(signed_by(who) | request))

    async def finish(self, case: Case, number: int) -> Outcome | None:
        """The receiver agrees, or an operator in the place of one who can't; what another operator has proposed is
        approved."""
        if self.signer is Signer.PAYER:
            return None
        is_frozen = int(case.town.node.store.columns[case.payer.account, Column.FLAGS]) & AccountFlag.FROZEN
        if not is_frozen and (self.signer is Signer.PAYEE or self.fee):
            return await reverse(case, case.payer, next(case.town.ids), raw(number), 0)
        assert await case.town.end(case.leader, number, TransferFlag.POST)
        return None


class Balance(Way):
    """No payment, but a PIN and an answer under an id."""

    def __init__(self) -> None:
        super().__init__(PaymentKind.CHECK_BALANCE)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        leader, node = case.leader, case.town.node
        guard, barrier = Guard(node, leader.metrics, lambda: ""), ReadBarrier(node, lambda: "")
        servicer = PaymentsServicer(leader.view, leader.pipeline, barrier, guard, leader.admission, PIN_KEY)
        asked = payments_pb2.CheckBalanceRequest(
            request_id=raw(number), msisdn=case.payer.phone, currency=CURRENCY[case.ledger], pin=pin
        )
        told = await servicer.CheckBalance(asked, None)
        return Outcome(
            status=told.status, status_name=told.status_name, payer_balance_minor=told.balance_minor,
            payer_available_minor=told.available_minor,
        )  # fmt: skip


WAYS: dict[str, Way] = {
    "send": Way(PaymentKind.SEND_MONEY),
    "pay a till": Way(PaymentKind.PAY_TILL),
    "pay a bill": Way(PaymentKind.PAY_BILL, reference="ACC 9"),
    "buy airtime": Airtime(waits=False),
    "airtime of a provider": Airtime(waits=True),
    "pay a utility": ToInstitution(PaymentKind.PAY_UTILITY, institution="one", payee="123"),
    "pay another wallet": ToInstitution(PaymentKind.SEND_TO_WALLET, institution="one", payee="+254733000007"),
    "pay a bank account": ToInstitution(PaymentKind.SEND_TO_BANK, institution="one", payee="123"),
    "settle to the bank": ToInstitution(PaymentKind.SETTLE_TO_BANK, TILL, payee=""),
    "receive from a partner": FromPartner(),
    "repay an overdraft": Repayment(),
    "take cash": Way(PaymentKind.CASH_OUT),
    "deposit cash": Way(PaymentKind.CASH_IN, AGENT),
    "send float": Way(PaymentKind.AGENT_FLOAT, AGENT),
    "pay out of a till": Way(PaymentKind.MERCHANT_PAYOUT, TILL),
    "pay out of a paybill": Way(PaymentKind.MERCHANT_PAYOUT, PAYBILL),
    "pay a salary": Salary(),
    "send a voucher": Voucher(),
    "cash for a voucher": Redemption(to_account=False),
    "voucher to an account": Redemption(to_account=True),
    "pay a shop's request": Request(),
    "pay a biller's request": Request(),
    "send abroad": Remittance(),
    "save": OfSavings(savings.SAVE),
    "withdraw savings": OfSavings(savings.WITHDRAW),
    "lock savings": OfSavings(savings.LOCK),
    "give back": Return(Signer.PAYER),
    "refund of a till": Return(Signer.PAYER, TILL, kind=PaymentKind.REFUND),
    "refund of a paybill": Return(Signer.PAYER, PAYBILL, kind=PaymentKind.REFUND),
    "ask back": Return(Signer.PAYEE),
    "an operator's reversal": Return(Signer.NOBODY),
    "the same with the fee": Return(Signer.NOBODY, fee=True),
    "pay out by key": ByKey(PaymentKind.MERCHANT_PAYOUT, TILL),
    "pay a bill by key": ByKey(PaymentKind.PAY_BILL, TILL),
    "deposit by key": ByKey(PaymentKind.CASH_IN, AGENT),
    "a biller's mandate": ByKey(PaymentKind.PAY_BILL, consent=MANDATE),
    "a code at a till": ByKey(PaymentKind.PAY_TILL, consent=CODE),
    "cash for a code": ByKey(PaymentKind.CASH_OUT, consent=CODE),
    "look at the balance": Balance(),
}
