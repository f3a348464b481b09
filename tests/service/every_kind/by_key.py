"""Payments that a business orders: out of its own account, or out of a customer's under a mandate or code."""

from __future__ import annotations

from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Credential
from kibubu.consents.v1.consents_pb2 import ApproveConsentRequest
from kibubu.consents.v1.consents_pb2_grpc import add_ConsentsServiceServicer_to_server

from node.business_wiring import BusinessApi
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.products.mandates.records import ConsentStore
from node.service.operations import stored
from node.service.operations.stored import IdSecret
from node.service.payments.stages.outcome import refusal
from node.service.payments.stored import StoredPayments
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from tests.service.api_keys.made import put_key
from tests.service.every_kind.ways import CUSTOMER, Case, Outcome, Way
from tests.service.leader import Leader
from tests.service.one_node import PIN, raw
from tests.service.operations.instruments import asking
from tests.service.operations.shop import Context, by_phone, pay
from tests.service.town import CURRENCY, Party, Town

BUSINESS, ID_SECRET = "duka", b"known to the test"
_TO_PHONES = {PaymentKind.MERCHANT_PAYOUT: pb.PURPOSE_PAY_OUT, PaymentKind.CASH_IN: pb.PURPOSE_DEPOSIT}
_PURPOSES = _TO_PHONES | {PaymentKind.CASH_OUT: pb.PURPOSE_WITHDRAWAL}


def payment_id_of(number: int) -> int:
    """Of the order that has this number as its idempotency key."""
    return stored.number_of(stored.operation_id_of(BUSINESS, "", str(number), ID_SECRET))


def order_to_pay(kind: PaymentKind, payer: Party, payee: Party, amount_minor: int, **consent: str) -> pb.Order:
    named = by_phone(payee) if kind in _TO_PHONES else payee
    return pay(payer, named, amount_minor, purpose=_PURPOSES.get(kind), **consent)


class KeyHolders:
    """Shops and agents, each with a key for its own account."""

    def __init__(self, town: Town, leader: Leader) -> None:
        self._town, self._view, self._keys = town, leader.view, dict[Party, Credential]()
        town.document(
            stored.ID_SECRET.name,
            stored.ID_SECRET_KEY,
            stored.ID_SECRET.encode(IdSecret(ID_SECRET, has_unkeyed_ids=False)),
        )
        barrier, guard = ReadBarrier(town.node, str), Guard(town.node, leader.metrics, str)
        self.business = BusinessApi(leader.view, leader.pipeline, leader.admission, barrier, guard)

    async def _run(self, holder: Party, number: int, order: pb.Order) -> pb.Operation:
        """The order itself is logged at once, so that what a test holds back is its payment."""
        node, operations = self._town.node, self.business.operations
        if holder not in self._keys:
            self._keys[holder] = put_key(node, BUSINESS, [holder.account])
        submission = pb.Submission(credential=self._keys[holder], idempotency_key=str(number), order=order)
        was_immediate, node.immediate = node.immediate, True
        (answer,) = await operations.submit_all([submission])
        node.immediate = was_immediate
        await operations.writer.settle()
        operation = stored.read(node.store, answer.operation.operation_id)
        assert operation is not None, answer
        return operation

    async def consent(self, payer: Party, holder: Party, kind: int) -> dict[str, str]:
        """For one payment, as the fields of its order; empty = it could not be given."""
        number = next(self._town.ids)
        consent = (await self._run(holder, number, asking(payer, kind, payments_max=1, lifetime_s=60))).consent
        if (waiting := ConsentStore(self._view).find(consent.consent_id)) is None:
            return {}
        request = ApproveConsentRequest(
            request_id=raw(number), msisdn=payer.phone, currency=CURRENCY[payer.ledger], pin=PIN,
            number=waiting.request.number,
        )  # fmt: skip
        approval = await self.business.servicers[add_ConsentsServiceServicer_to_server].ApproveConsent(
            request, Context("edge")
        )
        await self.business.operations.writer.settle()
        if approval.status:
            return {}
        return {"code": approval.code} if approval.code else {"consent_id": consent.consent_id}

    async def pay(self, holder: Party, number: int, order: pb.Order) -> Outcome:
        """What the business reads, in the form that a phone gets. Only the commission is from the ledger."""
        operation = await self._run(holder, number, order)
        made = operation.transaction
        if operation.state == pb.STATE_FAILED:
            return refusal(PaymentStatus[operation.refusal.rule.upper()])
        if operation.wait == pb.WAIT_RESERVED:
            return Outcome(status_name="held_for_review")
        assert (operation.state, made.balance_minor) == (pb.STATE_COMPLETED, self._town.available(holder.account))
        booked = StoredPayments(self._view).lookup(payment_id_of(number)).outcome
        return Outcome(
            status_name="ok", amount_minor=made.amount_minor, fee_minor=made.fee_minor,
            payee_fee_minor=made.payee_fee_minor, commission_minor=booked.commission_minor,
        )  # fmt: skip


class ByKey(Way):
    """`consent`: the kind that the payer has given; without one the key is the payer's own."""

    has_pin = False

    def __init__(self, kind: PaymentKind, payer: AccountKind = CUSTOMER, consent: int = 0) -> None:
        super().__init__(kind, payer)
        self.consent = consent

    def leader(self, town: Town) -> Leader:
        leader = town.leader()
        self.holders = KeyHolders(town, leader)
        return leader

    def payment_id(self, number: int) -> int:
        return payment_id_of(number)

    async def before(self, case: Case) -> None:
        if self.consent:
            case.request = await self.holders.consent(case.payer, case.payee, self.consent)

    async def pay(self, case: Case, number: int, pin: str = PIN) -> Outcome:
        order = order_to_pay(self.kind, case.payer, case.payee, case.amount_minor, **case.request)
        return await self.holders.pay(case.payee if self.consent else case.payer, number, order)

    async def take_back(self, case: Case, number: int, original: bytes, amount_minor: int) -> Outcome:
        """A business refunds with its key."""
        if not self.consent:
            return await super().take_back(case, number, original, amount_minor)
        refund = pb.Reverse(operation_id=original, amount_minor=amount_minor, is_refund=True)
        return await self.holders.pay(case.payee, number, pb.Order(reverse=refund))
