"""Lists the payments that can be reversed and the reversals that await approval, and applies the decisions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice, pairwise

from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from node.ledger import layout
from node.ledger.records import Records, TransferFlag, asked_id, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.products.reversals.orders import WINDOW_S, decide_by_ns, payee_may_be_offered, payer_may_ask
from node.products.reversals.records import dispute_time_ns, parties_of, sent_back, sent_back_in
from node.service.accounts.status import is_closed
from node.service.accounts.sub_accounts import owner_of
from node.service.approvals import maker_checker_rules
from node.service.approvals.maker_checker import ApprovalRequest, Decision, MakerChecker, Objection, Policy, id_in
from node.service.approvals.reservations import (
    REVIEW_STATES,
    end_reservation,
    letters_of,
    reserved_payment,
    review_party,
    state_of,
)
from node.service.approvals.summaries import payment_text
from node.service.limits import RECEIVED_SHOWN_MIN, RECENT_WALK_MAX, RETURNABLE_SHOWN_MAX
from node.service.payments import waits
from node.service.payments.history import (
    PaymentHistory,
    id_of,
    original_of,
    payment_id_of,
    receipt_text,
    reference_as_id,
    reference_text,
)
from node.service.payments.holdings import fund_accounts
from node.service.payments.stops import number_of
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, ID_KEY
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import CARE, FINANCE, STAFF
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

FIRST_APPROVAL = RecordType("reversal_approval", ID_KEY, BYTES)  # by reversal ID; its author is the approver
_FEES_RETURNED = (TransferCode.FEE_RETURNED, TransferCode.EXCISE_RETURNED)
_CODES = (TransferCode.PRINCIPAL, TransferCode.VOUCHER, TransferCode.REVERSAL)
_SAVINGS_WALK_MAX = 16  # enough for a retry to find the reversal that it has just ended
_RECEIVED_CODES = (TransferCode.PRINCIPAL, TransferCode.CONVERTED)
# listed in addition to payments that may have gone to a wrong number
_OTHERS = (PaymentKind.SEND_TO_UNREGISTERED, PaymentKind.REVERSAL)


class ReversalPolicy(Policy):
    name, roles = "reversal", frozenset({CARE, FINANCE})

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        stored = _reversal(store, id_in(request_id))
        return _request_of(store, stored) if stored is not None else None

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        return (_request_of(store, one) for one in _reversals_at(store, _pending_references(store)))


REVERSAL = ReversalPolicy()


def _request_of(store: LedgerStore, stored: StoredPayment) -> ApprovalRequest:
    """A payer who asks for a reversal is not a second approver, because the phone may be the checker's own."""
    record, past, maker = stored.record, PaymentHistory(store), _maker_of(stored)
    ledger, first = int(record["ledger"]), FIRST_APPROVAL.newest(store, id_of(stored))
    total_minor = int(stored.transfers["amount_minor"].sum())
    use = maker_checker_rules.Use(maker_checker_rules.REVERSAL, ledger, total_minor, id_of(stored).to_bytes(16, "big"))
    amount_minor, payer, payee = (int(record[name]) for name in ("amount_minor", "payer_account", "payee_account"))
    money = payment_text(store, ledger, amount_minor, payer, payee)
    return ApprovalRequest(
        request_id=ID_KEY(id_of(stored)), summary=f"Return {money}", maker=maker, create_time_ns=stored.timestamp_ns,
        expire_time_ns=decide_by_ns(stored), state=state_of(store, stored),
        allowance_use=use if (stored.transfers["ledger"] == ledger).all() else None,  # an allowance has one currency
        approvers=(first.author,) if first is not None else (), approvers_needed=1 if maker else 2,
        checker=_checker_of(past, stored), decision=past.ending(stored),
    )  # fmt: skip


class ReversalDecisions:
    def __init__(self, view: LedgerView, admission: Admission) -> None:
        self._view, self._store, self._admission = view, view.store, admission
        self._rules = MakerChecker(view.store, admission, view.time_ns)

    def find(self, payment_id: int) -> StoredPayment:
        """Return the reversal that has this ID or reverses this payment. Raise InvalidRequestError if none or several
        do.

        Given a payment, this returns its pending reversal, or else its last one, so that a retry gets the original
        result.
        """
        if (stored := _reversal(self._store, payment_id)) is not None:
            return stored
        past = self._view.history
        original = past.payment(payment_id)
        reversals = past.reversals_of(past.paid_out(original)) if original is not None else ()
        reserved = [one for one in reversals if past.end(one)]
        pending = [one for one in reserved if past.end(one) == layout.ACTIVE]
        if len(pending) > 1:
            receipts = ", ".join(receipt_text(self._store, one) for one in pending)
            raise InvalidRequestError(f"payment_id: this payment has several pending reversals; name one of {receipts}")
        if not reserved:
            raise InvalidRequestError(
                "payment_id: must be the ID of a reversal that reserved money, or of a payment that has such a reversal"
            )
        return (pending or reserved)[-1]

    async def decide(self, stored: StoredPayment, decision: Decision) -> Records | None:
        """Approve or reject a reversal. Return the ledger's reply, or None if another approver is needed.

        The ledger itself refuses a reversal that has expired or was already decided. Raises a ServiceError if the
        decision is not allowed or cannot be logged.
        """
        request = _request_of(self._store, stored)
        if decision.role not in STAFF:  # one operator is enough for a payer's request
            request = replace(request, approvers_needed=1)
        found = await self._rules.check(REVERSAL, request, decision)
        if Objection.OWN_REQUEST in found:
            raise InvalidRequestError("approver: must not be who proposed the reversal")
        if Objection.NEEDS_ANOTHER_APPROVER in found:
            if request.approvers:
                return None
            transaction = Transaction(self._store, self._view.time_ns(), decision.person)
            transaction.put(FIRST_APPROVAL, id_of(stored), b"")
            if await transaction.commit(self._admission) or not FIRST_APPROVAL.version(self._store, id_of(stored)):
                return None
            return await self.decide(stored, decision)  # another first approval was written at the same time
        verb, end = (b"approve:", TransferFlag.POST) if decision.approve else (b"refuse:", TransferFlag.VOID)
        packed = self._view.history.pack_end(stored, verb + decision.person.encode(), end, TransferCode.REVERSAL_END)
        if not decision.approve:
            packed = waits.with_waits_resumed(self._store, id_of(stored), packed, self._view.time_ns())
        return await end_reservation(self._store, self._admission, packed)


def pending_reversals(
    store: LedgerStore, limit: int, only_id: int = 0, skip: int = 0
) -> tuple[list[review_pb2.Reversal], int]:
    """Return the oldest pending reversals, or only the given one, and the total number of pending reversals."""
    references = _pending_references(store)
    if only_id:
        stored = _reversal(store, only_id)
        found = [stored] if stored is not None and PaymentHistory(store).end(stored) == layout.ACTIVE else []
    else:
        found = [*_reversals_at(store, references[skip : skip + limit])]
    return [_described(store, one) for one in found], len(references)


def _pending_references(store: LedgerStore) -> list[int]:
    """Return the first leg of each pending reversal. A reversal may reserve several adjacent legs."""

    def is_first_leg(reference: int) -> bool:
        leg = store.transfer_at(reference)
        stored = PaymentHistory(store).payment_of(leg)
        return stored is None or int(stored.record["first_transfer"]) == leg.offset

    legs = store.waiting_references((TransferCode.REVERSAL,))
    return [one for before, one in pairwise([0, *legs]) if one != before + 1 or is_first_leg(one)]


def _reversals_at(store: LedgerStore, references: list[int]) -> Iterator[StoredPayment]:
    return filter(None, (_reversal(store, payment_id_of(store.transfer_at(one))) for one in references))


def _reversal(store: LedgerStore, payment_id: int) -> StoredPayment | None:
    return reserved_payment(store, payment_id, PaymentStatus.REVERSAL_IS_RESERVED)


def _described(store: LedgerStore, stored: StoredPayment) -> review_pb2.Reversal:
    """Describe a reversal, with the payment's earlier reversals and the money that its receiver has sent back."""
    past, record = PaymentHistory(store), stored.record
    principals = stored.transfers[stored.transfers["code"] == TransferCode.REVERSAL]
    to_payer = principals[principals["credit_account"] == record["payee_account"]]
    reversal = review_pb2.Reversal(
        payment_id=id_of(stored).to_bytes(16, "big"),
        original_payment_id=original_of(store, record["reference"]),
        receiver=review_party(store, int(record["payer_account"])),
        payer=review_party(store, int(record["payee_account"])),
        amount_minor=int(record["amount_minor"]),
        currency=letters_of(int(record["ledger"])),
        asked_time_ns=stored.timestamp_ns,
        expire_time_ns=decide_by_ns(stored),
        maker=_maker_of(stored),
        dispute_time_ns=dispute_time_ns(store, stored),
        fee_minor=sum(int(leg["amount_minor"]) for leg in stored.transfers if int(leg["code"]) in _FEES_RETURNED),
        payer_amount_minor=int(to_payer["amount_minor"].sum()),
    )
    for account in principals["debit_account"].tolist():
        if owner_of(store, account):  # The approver sees the balance of all accounts that the money comes from.
            savings = review_party(store, account)
            reversal.receiver.balance_minor += savings.balance_minor
            reversal.receiver.available_minor += savings.available_minor
    if (original := past.named(reference_as_id(record["reference"]))) is None:
        return reversal
    for one in past.reversals_of(original):
        if id_of(one) == id_of(stored):
            break
        if past.end(one) or past.moved(one):
            reversal.earlier.add(
                receipt=receipt_text(store, one),
                amount_minor=int(one.record["amount_minor"]),
                state=REVIEW_STATES[state_of(store, one)] if past.end(one) else review_pb2.REVIEW_STATE_RELEASED,
                approver=_checker_of(past, one),
                dispute_time_ns=dispute_time_ns(store, one),
            )
    if (found := sent_back(past, original)) is None:
        reversal.sent_back_is_unknown = True
    else:
        reversal.sent_back_minor = found.amount_minor
        reversal.sent_back_receipts.extend(receipt_text(store, one) for one in found.payments)
    return reversal


def _maker_of(reversal: StoredPayment) -> str:
    """Return who proposed the reversal, or "" if the payer asked for it."""
    return bytes(reversal.transfers[0]["narrative"]).rstrip(b"\0").partition(b"maker:")[2].decode(errors="replace")


def _checker_of(past: PaymentHistory, reversal: StoredPayment) -> str:
    return past.end_narrative(reversal).partition(b":")[2].decode(errors="replace")


class PaymentReturns:
    """Lists the payments that a customer can return or ask to have returned, each with a three-digit number.

    A ten-character receipt code is hard to type on a keypad, and a customer who paid a wrong number is in a hurry.
    """

    def __init__(self, view: LedgerView) -> None:
        self._view, self._store, self._past = view, view.store, view.history

    def of_customer(
        self, currency: str, msisdn: str, as_of_ns: int = 0, *, with_received: bool = False
    ) -> list[payments_pb2.Returnable]:
        """List the customer's reversible payments and pending reversals, newest first, then the payments received."""
        account = self._view.parties.customer(currency, msisdn)
        transfers = list(self._transfers(account)) if account else []
        undecided = (one for one in self._paid(account, transfers) if not self._past.has_failed_reversal(one))
        own = self._listed(undecided, transfers, as_of_ns, self.described)
        if not with_received:
            return own
        received = self._listed(self._received(account, transfers), transfers, as_of_ns, self._described_as_received)
        if received:  # If two numbers collide, the customer's outgoing payment wins.
            numbers = {number_of(id_of(one)) for one in self._paid(account, transfers)}
            received = [one for one in received if one.number not in numbers]
        own = own[: RETURNABLE_SHOWN_MAX - min(len(received), RECEIVED_SHOWN_MIN)]
        return [*own, *received][:RETURNABLE_SHOWN_MAX]

    def _listed(
        self, candidates: Iterable[StoredPayment], transfers: Sequence[StoredTransfer], as_of_ns: int,
        describe: Callable[[StoredPayment, int], payments_pb2.Returnable],
    ) -> list[payments_pb2.Returnable]:  # fmt: skip
        found: dict[int, payments_pb2.Returnable] = {}
        for stored in candidates:
            left_minor = self._left_minor(stored, transfers)
            if left_minor > 0 and not 0 < as_of_ns < stored.timestamp_ns:
                shown = describe(stored, left_minor)
                found.setdefault(shown.number, shown)  # If two numbers collide, the newer payment wins.
            if len(found) == RETURNABLE_SHOWN_MAX:
                break
        return list(found.values())

    def numbered(self, currency: str, msisdn: str, number: int) -> bytes:
        """Return the ID of the payment with this number, or b"". Reversed payments are included, so a retry finds its
        own.
        """
        account = self._view.parties.customer(currency, msisdn)
        if not account:
            return b""
        found = chain(self._paid(account, self._transfers(account)), self._received(account, self._transfers(account)))
        return next((asked_id(one.record).to_bytes(16) for one in found if number_of(id_of(one)) == number), b"")

    def _paid(self, account: int, transfers: Iterable[StoredTransfer]) -> Iterator[StoredPayment]:
        """Yield pending reversals of savings, then the reversible payments and reversals, newest first."""
        funds = fund_accounts(self._store, account)
        _, *savings = funds
        of_savings = (one for each in savings for one in islice(self._past.transfers(each), _SAVINGS_WALK_MAX))
        for transfer in chain(*map(self._pending_reversals, savings), transfers, of_savings):
            record = transfer.record
            if int(record["debit_account"]) not in funds or int(record["code"]) not in _CODES:
                continue
            stored = self._past.payment(payment_id_of(transfer))
            if stored is not None and (int(stored.record["kind"]) in _OTHERS or payer_may_ask(stored)):
                yield stored

    def _received(self, account: int, transfers: Iterable[StoredTransfer]) -> Iterator[StoredPayment]:
        for transfer in transfers:
            record = transfer.record
            if int(record["credit_account"]) == account and int(record["code"]) in _RECEIVED_CODES:
                stored = self._past.payment_of(transfer)
                if stored is not None and payee_may_be_offered(stored):
                    yield stored

    def _transfers(self, account: int) -> Iterator[StoredTransfer]:
        """Yield the account's last `RECENT_WALK_MAX` transfers, then any older pending reversals.

        A shop can have that many sales in a day, which would otherwise hide a pending reversal.
        """
        oldest = 0
        for transfer in islice(self._past.transfers(account), RECENT_WALK_MAX):
            oldest = reference_of(transfer.position, transfer.offset)
            yield transfer
        yield from (one for one in self._pending_reversals(account) if reference_of(one.position, one.offset) < oldest)

    def _pending_reversals(self, account: int) -> Iterator[StoredTransfer]:
        waiting = self._store.waiting_references((TransferCode.REVERSAL,), debit_account=account)[-RECENT_WALK_MAX:]
        yield from map(self._store.transfer_at, reversed(waiting))

    def _left_minor(self, stored: StoredPayment, transfers: Sequence[StoredTransfer]) -> int:
        """Return how much of the payment can still be returned."""
        record = stored.record
        amount_minor = int(record["amount_minor"])
        if int(record["kind"]) == PaymentKind.REVERSAL or int(record["status"]) == PaymentStatus.VOUCHER_WAITS:
            return amount_minor if self._past.end(stored) == layout.ACTIVE else 0
        if self._view.time_ns() > stored.timestamp_ns + WINDOW_S * 1_000_000_000 or not self._past.moved(stored):
            return 0
        if any(is_closed(self._store, one) for one in parties_of(self._past, stored)):
            return 0
        left_minor = self._past.received(stored).amount_minor - self._past.reversals(id_of(stored))[1]
        back = sent_back_in(self._past, stored, transfers) if left_minor > 0 else None
        return left_minor - (back.amount_minor if back is not None else 0)

    def _described_as_received(self, stored: StoredPayment, left_minor: int) -> payments_pb2.Returnable:
        shown = self.described(stored, left_minor)
        shown.other_name, shown.other_number = self._view.parties.shown(parties_of(self._past, stored)[0])
        shown.is_received = True
        return shown

    def described(self, stored: StoredPayment, left_minor: int) -> payments_pb2.Returnable:
        record = stored.record
        is_voucher = int(record["kind"]) == PaymentKind.SEND_TO_UNREGISTERED
        number = reference_text(stored) if is_voucher else self._view.parties.shown(int(record["payee_account"]))[1]
        return payments_pb2.Returnable(
            number=number_of(id_of(stored)),
            other_name=number if is_voucher else self._view.parties.name_of(int(record["payee_account"])),
            amount_minor=left_minor,
            is_asked=int(record["kind"]) == PaymentKind.REVERSAL,
            pay_time_ns=stored.timestamp_ns,
            other_number=number,
            expire_time_ns=decide_by_ns(stored),
            is_disputed=dispute_time_ns(self._store, stored) > 0,
            receipt=receipt_text(self._store, stored),
        )
