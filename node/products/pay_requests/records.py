"""Stores requests to pay, which a customer approves with the PIN, declines, or lets expire.

An API operation that awaits a customer's approval on the phone is added to the same requests.

Each request is a record, and another record lists a customer's open requests. The outcome is not stored as a record.
The ID of the payment's first leg is derived from the request's ID and the number of earlier refusals, so the ledger
lets a request be paid only once. A decline is a command whose ID is also derived from the request's.

A request made through the API is stored in its operation instead (node/service/operations) and allows one attempt. Its
first leg has the operation's ID, and a refusal writes a record in the same log entry.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from kibubu.business.v1.common_pb2 import REASON_EXPIRED, REASON_PAYER_BUSY, REASON_UNAVAILABLE
from kibubu.business.v1.operations_pb2 import WAIT_CUSTOMER, Operation
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import normalised
from node.ledger import layout
from node.ledger.columns import AccountKind
from node.ledger.records import REFERENCE_BYTES_MAX, TransferFlag, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import NS
from node.payments.kinds import MERCHANT_KEYS, KindTerms
from node.payments.plan import derived_id
from node.products.pay_requests.terms import PAY_REQUEST_OF_BILLER, PAY_REQUEST_OF_TILL
from node.service import sources
from node.service.operations import stored as operations
from node.service.operations.operation_limits import ANSWER_S_DEFAULT, REQUESTS_OF_BUSINESS_MAX
from node.service.operations.payment_orders import request_payment_hash
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.history import reference_beginning
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES_KEY, DECIMAL, ID_KEY, NUMBER_KEY, plain_proto
from node.service.records.record_type import RecordType, always
from node.storage.books.ledger_store import StoredPayment

# A request never changes, and normally expires long before it is archived.
REQUEST = RecordType("pay-request", BYTES_KEY, plain_proto(pb.PayRequest), author="payments", is_finished=always)
OPEN = RecordType("pay-requests-open", NUMBER_KEY, plain_proto(pb.OpenPayRequests), author="payments", is_joined=True)
REFUSED = RecordType("pay-request-refused", ID_KEY, DECIMAL, author="payments")  # the payment's status
OPEN_REQUESTS_MAX = 10  # per customer
EXPIRE_S_MIN, EXPIRE_S_MAX, EXPIRE_S_DEFAULT = 60, 7 * 24 * 3_600, 24 * 3_600
_OF_HELD = {  # the request's state, by how its held payment ended
    0: pb.PAY_REQUEST_STATE_HELD,
    layout.POSTED: pb.PAY_REQUEST_STATE_PAID,
    layout.VOIDED: pb.PAY_REQUEST_STATE_DECLINED,
    layout.EXPIRED: pb.PAY_REQUEST_STATE_DECLINED,
}
PROBLEMS = {  # why a request that is not open can be neither paid nor declined
    pb.PAY_REQUEST_STATE_HELD: PaymentStatus.REQUEST_ALREADY_PAID,
    pb.PAY_REQUEST_STATE_PAID: PaymentStatus.REQUEST_ALREADY_PAID,
    pb.PAY_REQUEST_STATE_DECLINED: PaymentStatus.REQUEST_WAS_DECLINED,
    pb.PAY_REQUEST_STATE_EXPIRED: PaymentStatus.REQUEST_EXPIRED,
}


class PayRequests:
    def __init__(self, view: LedgerView) -> None:
        self._store = view.store
        self._history = view.history
        self._parties = view.parties
        self._tariffs = view.tariffs
        self._time_ns = view.time_ns

    def checked(self, request: pb.RequestPaymentRequest) -> pb.PayRequest | PaymentStatus:
        ledger = self._tariffs.ledger_of(request.currency)
        if not any(request.pay_request_id):
            return PaymentStatus.PAYMENT_ID_MUST_NOT_BE_ZERO
        if not ledger:
            return PaymentStatus.CURRENCY_DIFFERS
        if request.amount_minor <= 0:
            return PaymentStatus.AMOUNT_MUST_BE_POSITIVE
        if len(request.reference.encode()) > REFERENCE_BYTES_MAX or not request.reference.isprintable():
            return PaymentStatus.REFERENCE_MALFORMED
        customer = normalised(request.payer_msisdn, request.currency)
        payer = self._parties.account(ledger, "msisdn", customer)
        if not payer:
            return PaymentStatus.PAYER_NOT_FOUND
        merchant, now_ns = request.merchant or self._merchant_of(ledger, request.merchant_msisdn), self._time_ns()
        payee = self._parties.by_keys(ledger, MERCHANT_KEYS, merchant)
        if not payee:
            return PaymentStatus.PAYEE_NOT_FOUND
        if payer == payee:
            return PaymentStatus.PAYER_IS_PAYEE
        if not self._has_price(ledger, payee, request.amount_minor, now_ns):
            return PaymentStatus.AMOUNT_OUTSIDE_TARIFF
        return pb.PayRequest(
            pay_request_id=request.pay_request_id,
            merchant=merchant,
            payer_msisdn=customer,
            amount_minor=request.amount_minor,
            currency=request.currency,
            reference=request.reference,
            ask_time_ns=now_ns,
            expire_time_ns=now_ns + (request.expire_s or EXPIRE_S_DEFAULT) * 1_000_000_000,
        )

    def _has_price(self, ledger: int, payee: int, amount_minor: int, now_ns: int) -> bool:
        """Return whether the tariff covers the amount.

        Otherwise the customer, not the merchant, would get the refusal.
        """
        kind, bearer = self.terms_for(payee).priced_as, self._parties.bearer(payee)
        tariff = self._tariffs.in_force(ledger, now_ns)
        return tariff is not None and kind is not None and tariff.fee(kind, amount_minor, bearer) is not None

    def terms_for(self, merchant_account: int) -> KindTerms:
        is_biller = self._parties.kind_of(merchant_account) == AccountKind.PAYBILL
        return PAY_REQUEST_OF_BILLER if is_biller else PAY_REQUEST_OF_TILL

    def merchant_account(self, request: pb.PayRequest) -> int:
        if request.merchant_account:
            return request.merchant_account
        return self._parties.by_keys(self._tariffs.ledger_of(request.currency), MERCHANT_KEYS, request.merchant)

    def merchant_name(self, request: pb.PayRequest) -> str:
        return self._parties.name_of(self.merchant_account(request))

    def _merchant_of(self, ledger: int, msisdn: str) -> str:
        """Return the till or paybill number of the account with this phone number, or "" if it has none."""
        account = self._parties.customer(self._tariffs.currency_of(ledger), msisdn)
        return self._parties.handle_of(account, *MERCHANT_KEYS)

    def numbered(self, account: int, number: int) -> bytes:
        """Return the ID of the customer's request with this number, or b"" if it does not exist.

        Version N of the customer's list ends with request N, and all versions are kept.
        """
        found = OPEN.versions(self._store, account, number + 1, 1) if number else []
        return found[0].value.pay_request_ids[-1] if found and found[0].version == number else b""

    def find(self, pay_request_id: bytes) -> pb.PayRequest | None:
        found = self.find_stored(pay_request_id)
        return request_of(found) if isinstance(found, Operation) else found

    def find_stored(self, pay_request_id: bytes) -> pb.PayRequest | Operation | None:
        """Return the stored request, or the API operation that contains it, or None."""
        if len(pay_request_id) == 16 and (stored := REQUEST.read(self._store, pay_request_id)) is not None:
            return stored
        operation = operations.read(self._store, pay_request_id)
        return operation if operation is not None and operation.request_number else None

    def account_of(self, request: pb.PayRequest) -> int:
        ledger = self._tariffs.ledger_of(request.currency)
        return request.payer_account or self._parties.account(ledger, "msisdn", request.payer_msisdn)

    def account_to_notify(self, request: pb.PayRequest) -> int:
        """Return the account that was asked, or 0 if the request's phone number no longer belongs to it.

        A request that was not made through the API names no account, but only that account's list contains it.
        """
        if account := request.payer_account:
            return account if self._parties.has_phone(account, request.payer_msisdn) else 0
        holder = self.account_of(request)
        return holder if self.numbered(holder, request.number) == request.pay_request_id else 0

    def open_of(self, account: int) -> list[pb.PayRequest]:
        """Return the customer's open requests, oldest first."""
        listed = OPEN.newest(self._store, account)
        ids = () if listed is None or self._has_expired(listed.timestamp_ns) else listed.value.pay_request_ids
        found = [request for one in ids if (request := self.find(one)) is not None]
        return [request for request in found if self.state(request) == pb.PAY_REQUEST_STATE_OPEN]

    def expired_ids(self, account: int) -> list[bytes]:
        """Return the customer's stored list if its age alone shows that every request on it has expired."""
        listed = OPEN.newest(self._store, account)
        return [*listed.value.pay_request_ids] if listed and self._has_expired(listed.timestamp_ns) else []

    def _has_expired(self, listed_ns: int) -> bool:
        """Checking this first keeps a customer from waiting while old requests are read from the archive."""
        return self._time_ns() > listed_ns + EXPIRE_S_MAX * 10**9

    def commands(self, new: pb.PayRequest, account: int) -> list[raft_pb2.Command]:
        """Return the commands that store a request and add it to the customer's list.

        Submit them as one atomic group. A refused group uses up its request IDs, so each attempt has new ones.
        """
        request_id = new.pay_request_id
        version = OPEN.version(self._store, account)
        new.number = version + 1
        ids = [one.pay_request_id for one in self.open_of(account) if one.pay_request_id != request_id]
        listing = pb.OpenPayRequests(pay_request_ids=[*ids, request_id])
        return [
            REQUEST.put(request_id, new, request_id=sources.random_bytes(16), replaces_version=0),
            OPEN.put(account, listing, request_id=sources.random_bytes(16), replaces_version=version),
        ]

    def state(self, request: pb.PayRequest) -> pb.PayRequestState.ValueType:
        paid = self._store.lookup_transfer(self.paid_id(request))
        if paid is not None and not int(paid.outcome["status"]):
            if not int(paid.record["flags"]) & TransferFlag.PENDING:
                return pb.PAY_REQUEST_STATE_PAID
            return _OF_HELD[self._store.pending_end(reference_of(paid.position, paid.offset))]
        operation = operations.read(self._store, request.pay_request_id) if request.kind else None
        if operation is not None and operations.is_final(operation):
            has_expired = operation.refusal.reason == REASON_EXPIRED
            return pb.PAY_REQUEST_STATE_EXPIRED if has_expired else pb.PAY_REQUEST_STATE_DECLINED
        if (request.kind and paid is not None) or self.refusal(request.pay_request_id):
            return pb.PAY_REQUEST_STATE_DECLINED
        is_over = self._time_ns() >= request.expire_time_ns
        return pb.PAY_REQUEST_STATE_EXPIRED if is_over else pb.PAY_REQUEST_STATE_OPEN

    def problem(self, request: pb.PayRequest) -> PaymentStatus:
        return PROBLEMS.get(self.state(request), PaymentStatus.OK)

    def are_unanswered(self, operation_ids: Sequence[bytes]) -> list[bool]:
        """Return for each operation whether no payment, refusal, decline or request from a phone has its ID."""
        store, keys, numbers = self._store, [*map(BYTES_KEY, operation_ids)], [*map(int.from_bytes, operation_ids)]
        declines = [store.remembered(derived_id(number, "declined").to_bytes(16, "big")) for number in numbers]
        records = [store.document_bodies(one.name, keys) for one in (REFUSED, REQUEST)]
        return [not any(found) for found in zip(store.are_used(numbers), declines, *records, strict=True)]

    def refusal(self, pay_request_id: bytes) -> int:
        """Return the status with which the customer's response ended the request unpaid, or 0 if it has not."""
        if (refused := REFUSED.read(self._store, _number(pay_request_id))) is not None:
            return refused
        declined = self._store.remembered(derived_id(_number(pay_request_id), "declined").to_bytes(16, "big"))
        return PaymentStatus.REQUEST_WAS_DECLINED if declined is not None else 0

    def paid_id(self, request: pb.PayRequest) -> int:
        """Return the ID of the leg that paid the request, or that the next attempt will use."""
        number = _number(request.pay_request_id)
        if request.kind:
            return number
        tries = self._history.tries(lambda tries: derived_id(number, "paid", tries), PaymentKind.PAY_REQUEST)
        return derived_id(number, "paid", tries)

    def decline(self, request: pb.PayRequest) -> raft_pb2.Command:
        request_id = derived_id(_number(request.pay_request_id), "declined").to_bytes(16, "big")
        note = raft_pb2.NoteDeclined(pay_request_id=request.pay_request_id)
        return raft_pb2.Command(request_id=request_id, note_declined=note)

    def paid_by(self, stored: StoredPayment) -> bytes:
        """Return the ID of the request that a payment was meant to pay, or b"" if none is found.

        The payment's record has no field for it, so its content hash is compared with the requests that were open then.
        """
        if (operation := operations.of_payment(self._store, stored)) is not None:
            return operation.operation_id
        account, wanted = int(stored.record["payer_account"]), int(stored.record["content_hash"])
        versions = range(1, OPEN.version(self._store, account) + 1)
        before = bisect_left(versions, stored.position, key=lambda one: OPEN.at(self._store, account, one).position)
        lists = OPEN.versions(self._store, account, before + 1, OPEN_REQUESTS_MAX)
        ids = dict.fromkeys(one for listed in lists for one in reversed(listed.value.pay_request_ids))
        for request in filter(None, map(self.find, ids)):
            if wanted in (payment_hash(request, 0), payment_hash(request, request.amount_minor)):
                return request.pay_request_id
        return b""


def request_of(operation: Operation) -> pb.PayRequest:
    """Convert an API operation to the payment request that the customer's phone shows."""
    made, kind = operation.transaction, operation.transaction.kind
    merchant = made.requester if made.HasField("requester") else made.payee
    if kind == PaymentKind.PAY_REQUEST:
        kind = PaymentKind.PAY_BILL if made.payee.kind == "paybill" else PaymentKind.PAY_TILL
    reference = reference_beginning(made.reference)
    return pb.PayRequest(
        pay_request_id=operation.operation_id, merchant=merchant.number, payer_msisdn=made.payer.number,
        amount_minor=made.amount_minor, currency=made.currency, reference=reference,
        ask_time_ns=operation.create_time_ns, expire_time_ns=operation.expire_time_ns, number=operation.request_number,
        kind=pb.PaymentKind.ValueType(kind), payer_account=made.payer.account_number,
        merchant_account=merchant.account_number, whole_reference=made.reference if made.reference != reference else "",
    )  # fmt: skip


def list_claim(account: int) -> int:
    """Return the claim that locks a customer's request list. It is negative, so it cannot collide with a payment ID."""
    return -account


def payment_hash(request: pb.PayRequest, amount_minor: int) -> int:
    """Return the content hash of a payment of this request. `amount_minor` is 0 if the payment omits the amount."""
    return request_payment_hash(
        request.pay_request_id, request.payer_msisdn, amount_minor, request.currency, request.reference
    )


def _number(pay_request_id: bytes) -> int:
    return int.from_bytes(pay_request_id, "big")


def ask(draft: Draft, requests: PayRequests, operation: Operation) -> None:
    account = operation.transaction.payer.account_number
    if not draft.claim(list_claim(account)):
        sentence = "another request to this customer is being stored; nothing was applied, so try again"
        raise RefusedError(REASON_UNAVAILABLE, "payer", sentence, retry_after_s=1)
    listed = draft.read_or_empty(OPEN, account)
    ids, businesses = listed.pay_request_ids, listed.businesses
    askers = _others(draft, requests, listed, operation) if ids else {}
    askers[operation.operation_id] = operation.business
    ids[:], businesses[:] = [*askers], [*askers.values()]
    draft.append(OPEN, account, listed)
    operation.wait, operation.request_number = WAIT_CUSTOMER, draft.version(OPEN, account)
    operation.expire_time_ns = draft.now_ns + (operation.order.pay.expire_s or ANSWER_S_DEFAULT) * NS


def _others(draft: Draft, requests: PayRequests, listed: pb.OpenPayRequests, operation: Operation) -> dict[bytes, str]:
    """Return the requests that stay on the customer's list. Raise RefusedError if there is no space for another.

    The requests themselves are read only if the list alone does not show that there is space.
    """
    business = operation.business
    if (businesses := listed.businesses[:]) and all(businesses):
        pairs = zip(listed.pay_request_ids[:], businesses, strict=True)
        askers = {request_id: asker for request_id, asker in pairs if draft.may_be_open(request_id)}
        if _has_room(askers, business):
            return askers
    expired = requests.expired_ids(operation.transaction.payer.account_number)
    askers = _still_open(draft, requests, [one for one in listed.pay_request_ids if one not in expired])
    # Requests that the same account has made from its phone count as the business's too.
    by_phone = (requests.find(request_id) for request_id, asker in askers.items() if not asker)
    own = [one for one in by_phone if one is not None and requests.merchant_account(one) == operation.account_number]
    if not _has_room(askers | {one.pay_request_id: business for one in own}, business):
        raise RefusedError(REASON_PAYER_BUSY, "payer", "this customer has too many unanswered payment requests")
    return askers


def _has_room(askers: dict[bytes, str], business: str) -> bool:
    return len(askers) < OPEN_REQUESTS_MAX and [*askers.values()].count(business) < REQUESTS_OF_BUSINESS_MAX


def _still_open(draft: Draft, requests: PayRequests, request_ids: list[bytes]) -> dict[bytes, str]:
    """Map each open request's ID to the requesting business, or to "" if it was not made through the API."""
    askers = {}
    for request_id in request_ids:
        if (operation := draft.operation(request_id)) is not None:
            if operation.wait == WAIT_CUSTOMER and draft.now_ns < operation.expire_time_ns:
                askers[request_id] = operation.business
        elif (found := requests.find(request_id)) is not None and requests.state(found) == pb.PAY_REQUEST_STATE_OPEN:
            askers[request_id] = ""
    return askers
