"""The second person: which operations wait for one, and who may be it. What waits is listed in one document for each
business, ids in the order of their arrival."""

from __future__ import annotations

from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_RATE_LIMITED
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, Key
from kibubu.business.v1.operations_pb2 import DECISION_APPROVE, DECISION_CANCEL, WAIT_APPROVAL, Decision, Operation

from node.ledger.tiers import NS
from node.service.api_keys.keys import Keys
from node.service.operations.draft import Draft
from node.service.operations.operation_limits import APPROVAL_S, AWAITING_APPROVAL_MAX
from node.service.operations.parties import CREDENTIAL, own_account, require
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import ID_BYTES
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.auth import is_same_person
from node.storage.books.ledger_store import LedgerStore

_AWAITING = RecordType("operations-awaiting-approval", TEXT_KEY, BYTES)  # operation IDs, by business
_RETRY_S = 60


def is_needed(key: Key, operation: Operation) -> bool:
    account, spending = own_account(key, operation.account_number), operation.spending
    if account is None or spending.is_of_customer or not account.HasField("approval_above_minor"):
        return False
    return spending.amount_minor > account.approval_above_minor


def add(draft: Draft, operation: Operation) -> None:
    listed = draft.read_or_empty(_AWAITING, operation.business)
    if len(listed) >= AWAITING_APPROVAL_MAX * ID_BYTES:
        sentence = f"{AWAITING_APPROVAL_MAX} payments of this business wait for a second person already"
        raise RefusedError(REASON_RATE_LIMITED, "amount_minor", sentence, retry_after_s=_RETRY_S)
    draft.put(_AWAITING, operation.business, listed + operation.operation_id)
    operation.wait, operation.expire_time_ns = WAIT_APPROVAL, draft.now_ns + APPROVAL_S * NS


def remove(draft: Draft, operation: Operation) -> None:
    ids = _ids(draft.read_or_empty(_AWAITING, operation.business))
    draft.put(_AWAITING, operation.business, b"".join(one for one in ids if one != operation.operation_id))


def waiting(store: LedgerStore, business: str) -> list[bytes]:
    """Of all businesses where none is named."""
    if business:
        return _ids(_AWAITING.read_or_empty(store, business))
    return [one for page in _AWAITING.pages(store) for listed in page for one in _ids(listed.value)]


def _ids(body: bytes) -> list[bytes]:
    return [body[at : at + ID_BYTES] for at in range(0, len(body), ID_BYTES)]


def check_person(keys: Keys, operation: Operation, decision: Decision.ValueType, person: str, key: Key | None) -> None:
    """An operator has no key. A key that has got another holder is still the key that asked."""
    is_own_key = key is not None and key.key_id == operation.key_id
    if decision == DECISION_CANCEL and is_own_key:
        return
    if key is not None:
        require(key, RIGHT_APPROVE)
    if decision != DECISION_CANCEL and (is_own_key or is_same_person(person, operation.maker)):
        raise RefusedError(REASON_FORBIDDEN, CREDENTIAL, f"another person than {operation.maker} must decide")
    if decision == DECISION_APPROVE and any(
        is_same_person(person, one) for one in keys.secret_makers(operation.key_id)
    ):
        sentence = f"{person} has seen a secret of the key that asks, so another person must approve"
        raise RefusedError(REASON_FORBIDDEN, CREDENTIAL, sentence)
    if decision == DECISION_APPROVE and key is not None and _is_in_one_hand(keys, operation, key):
        sentence = "one person has seen the secrets of this key and of the one that asks, so another key must approve"
        raise RefusedError(REASON_FORBIDDEN, CREDENTIAL, sentence)


def _is_in_one_hand(keys: Keys, operation: Operation, key: Key) -> bool:
    """Only by secrets that a business's people made: an operator makes both keys of many a business. The maker's name
    counts too, since somebody who is invited anew has another key."""
    hands = keys.hands_on(key.key_id)
    is_of_maker = len(hands) > 1 and any(is_same_person(operation.maker, one) for one in keys.secret_makers(key.key_id))
    return is_of_maker or not hands.isdisjoint(keys.hands_on(operation.key_id))
