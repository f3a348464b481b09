"""Keys that a test writes straight into a node's ledger."""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from typing import Any

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Right
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import Column
from node.payments.kinds import BUSINESS_KEYS
from node.service.api_keys.keys import (
    API_KEY,
    BUSINESS_ACCOUNT,
    REQUESTS_PER_S_MAX,
    SECRET_OWNER,
    BoundAccount,
    BusinessAccount,
    SecretOwner,
    StoredKey,
    hash_of,
)
from node.service.records.record_type import RecordType
from tests.service.one_node import OneNode

ALL_RIGHTS = tuple(Right.values()[1:])


def put_key(
    node: OneNode, business: str, accounts: Sequence[int], *, rights: Sequence[int] = ALL_RIGHTS,
    holder: str = "amina", daily_max_minor: Mapping[str, int] | None = None, approval_above_minor: int | None = None,
    requests_per_s_max: int = REQUESTS_PER_S_MAX, key_id: str = "", secret: str = "", withdrawn: bool = False,
    **settings: Any,
) -> Credential:  # fmt: skip
    """With the `key_id` of an earlier one, it replaces that. Without `settings` it is a key of release 0.2.0."""
    key_id = key_id or str(uuid.uuid4())
    secret = secret or f"secret-{key_id}"
    bound = tuple(_bound(node, number) for number in accounts)
    for account in bound:
        owned = BUSINESS_ACCOUNT.read(node.store, account.account_number)
        if owned is None or owned.business != business or approval_above_minor is not None:
            _put(
                node, BUSINESS_ACCOUNT, account.account_number, BusinessAccount(account, business, approval_above_minor)
            )
    _put(node, SECRET_OWNER, hash_of(secret), SecretOwner(key_id))
    names, daily = tuple(map(Right.Name, rights)), dict(daily_max_minor or {})
    key = StoredKey(business, holder, bound, names, daily, requests_per_s_max, hash_of(secret), withdrawn=withdrawn)
    _put(node, API_KEY, key_id, replace(key, **settings))
    return Credential(key_id=key_id, secret=secret)


def _bound(node: OneNode, account_number: int) -> BoundAccount:
    profile = node.store.profile(account_number)
    assert profile is not None
    kind, number = next(handle for handle in profile.handles if handle[0] in BUSINESS_KEYS)
    currency = BY_NUMBER[int(node.store.columns[account_number, Column.LEDGER])].letters
    return BoundAccount(kind, number, currency, account_number)


def _put(node: OneNode, record_type: RecordType[Any, Any], key: str | int, value: object) -> None:
    node.command(put_document=record_type.command(key, value, "operator").put_document)
