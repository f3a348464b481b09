"""The maker-checker policy for a business's payouts: which operations need approval, and who may decide them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_RATE_LIMITED
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE
from kibubu.business.v1.operations_pb2 import DECISION_APPROVE, DECISION_CANCEL, WAIT_APPROVAL, Decision, Operation

from node.ledger.columns import Column
from node.ledger.tiers import NS
from node.service.api_keys.keys import ApiKey, Keys
from node.service.approvals import maker_checker
from node.service.approvals.maker_checker import ApprovalRequest, Objection, Policy, State, id_in, objections
from node.service.approvals.summaries import account_text, money_text
from node.service.operations.operation_limits import APPROVAL_S, AWAITING_APPROVAL_MAX
from node.service.operations.parties import CREDENTIAL, own_account, require
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import ID_BYTES, OPERATION, Draft
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType, never
from node.service.rpc.auth import is_same_person
from node.storage.books.ledger_store import LedgerStore

# operation IDs, by business
_AWAITING = RecordType("operations-awaiting-approval", TEXT_KEY, BYTES, is_finished=never)
_RETRY_S = 60
# This sentence is stored in operations and compared below, so its wording must not change.
NOT_DECIDED_IN_TIME = "no second person decided in time"


class PayoutPolicy(Policy):
    """Operators and the business's own approvers decide a payout. Its maker may cancel it, but not reject it."""

    name = "payout"

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        record = OPERATION.newest(store, id_in(request_id).to_bytes(ID_BYTES, "big"))
        if record is None or _state_of(operation := record.value) is None:
            return None
        return replace(_request_of(operation), summary=_summary_of(store, operation), decision=record)

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        return filter(None, (self.find(store, one.hex()) for one in waiting(store, "")))


PAYOUT = PayoutPolicy()


def _state_of(operation: Operation) -> State | None:
    """Return the operation's approval state, or None if it never needed approval."""
    if operation.wait == WAIT_APPROVAL:
        return State.PENDING
    if operation.decision:
        return State.APPROVED if operation.decision == DECISION_APPROVE else State.REJECTED
    return State.EXPIRED if operation.refusal.sentence == NOT_DECIDED_IN_TIME else None


def _request_of(operation: Operation) -> ApprovalRequest:
    return ApprovalRequest(
        request_id=operation.operation_id.hex(), summary="", maker=operation.maker,
        create_time_ns=operation.create_time_ns, expire_time_ns=operation.expire_time_ns,
        state=_state_of(operation) or State.APPROVED, checker=operation.canceller or operation.checker,
    )  # fmt: skip


def _summary_of(store: LedgerStore, operation: Operation) -> str:
    batch, payee = operation.batch, operation.transaction.payee
    amount_minor = batch.total_minor or operation.transaction.amount_minor or operation.spending.amount_minor
    money = money_text(int(store.columns[operation.account_number, Column.LEDGER]), amount_minor)
    to = f" to {account_text(store, payee.account_number)}" if payee.account_number else ""
    if payee.institution:
        to = f" to {' '.join(filter(None, (payee.name, payee.number)))} at {payee.institution_name}"
    rows = f" in a batch of {batch.accepted_rows} rows" if batch.accepted_rows else ""
    return f"{operation.business}: pay {money} from {account_text(store, operation.account_number)}{to}{rows}"


def is_needed(key: ApiKey, operation: Operation) -> bool:
    account, spending = own_account(key, operation.account_number), operation.spending
    if account is None or spending.is_of_customer or account.approval_above_minor is None:
        return False
    return spending.amount_minor > account.approval_above_minor


def add(draft: Draft, operation: Operation) -> None:
    listed = draft.read_or_empty(_AWAITING, operation.business)
    if len(listed) >= AWAITING_APPROVAL_MAX * ID_BYTES:
        sentence = f"this business already has {AWAITING_APPROVAL_MAX} payments awaiting approval"
        raise RefusedError(REASON_RATE_LIMITED, "amount_minor", sentence, retry_after_s=_RETRY_S)
    draft.put(_AWAITING, operation.business, listed + operation.operation_id)
    operation.wait, operation.expire_time_ns = WAIT_APPROVAL, draft.now_ns + APPROVAL_S * NS


def remove(draft: Draft, operation: Operation) -> None:
    ids = _ids(draft.read_or_empty(_AWAITING, operation.business))
    draft.put(_AWAITING, operation.business, b"".join(one for one in ids if one != operation.operation_id))


def waiting(store: LedgerStore, business: str) -> list[bytes]:
    """Return the IDs of the operations that wait for approval, of all businesses if `business` is empty."""
    if business:
        return _ids(_AWAITING.read_or_empty(store, business))
    return [one for page in _AWAITING.pages(store) for listed in page for one in _ids(listed.value)]


def _ids(body: bytes) -> list[bytes]:
    return [body[at : at + ID_BYTES] for at in range(0, len(body), ID_BYTES)]


def check_person(
    keys: Keys, operation: Operation, decision: Decision.ValueType, person: str, key: ApiKey | None
) -> None:
    """Raise RefusedError unless the person may decide. Operators have no key.

    The key that made the request never counts as a second approver, even if it has a new holder.
    """
    is_own_key = key is not None and key.key_id == operation.key_id
    if decision == DECISION_CANCEL and is_own_key:
        return
    if key is not None:
        require(key, RIGHT_APPROVE)
    checked = maker_checker.Decision(person, "", approve=decision == DECISION_APPROVE)
    is_maker = is_own_key or Objection.OWN_REQUEST in objections(PAYOUT, _request_of(operation), checked, 0)
    if decision != DECISION_CANCEL and is_maker:
        raise RefusedError(REASON_FORBIDDEN, CREDENTIAL, f"another person, not {operation.maker}, must decide")
    if decision == DECISION_APPROVE and any(
        is_same_person(person, one) for one in keys.secret_makers(operation.key_id)
    ):
        sentence = f"{person} has seen a secret of the requesting API key, so another person must approve"
        raise RefusedError(REASON_FORBIDDEN, CREDENTIAL, sentence)
    if decision == DECISION_APPROVE and key is not None and _share_a_holder(keys, operation, key):
        sentence = (
            "one person has seen the secrets of both this API key and the requesting key, so another key must approve"
        )
        raise RefusedError(REASON_FORBIDDEN, CREDENTIAL, sentence)


def _share_a_holder(keys: Keys, operation: Operation, key: ApiKey) -> bool:
    """Return whether one of the business's people has seen the secrets of both keys.

    Operators do not count, because they often create both keys. The maker's name counts, because a person who is
    invited again gets a new key.
    """
    holders = keys.secret_holders(key.key_id)
    is_of_maker = len(holders) > 1 and any(
        is_same_person(operation.maker, one) for one in keys.secret_makers(key.key_id)
    )
    return is_of_maker or not holders.isdisjoint(keys.secret_holders(operation.key_id))
