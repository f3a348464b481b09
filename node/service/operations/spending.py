"""Enforces an API key's daily spending limit, with one record for each key, currency and local day.

An operation is counted in the log entry that accepts it. Any amount that it does not finally move is credited back.
"""

from __future__ import annotations

import hashlib

from kibubu.business.v1.common_pb2 import REASON_RATE_LIMITED
from kibubu.business.v1.keys_pb2 import Key
from kibubu.business.v1.operations_pb2 import Operation

from kibubu_client.country_clock import clock_of
from node.ledger.tiers import NS
from node.service.operations.draft import Draft
from node.service.operations.refusals import RefusedError
from node.service.records.codecs import DECIMAL, TEXT_KEY
from node.service.records.record_type import RecordType

SPENDING = RecordType("api-key-spending", TEXT_KEY, DECIMAL)  # in minor units


def _key_of(operation: Operation) -> str:
    currency = operation.spending.currency
    # The key ID alone could fill a record key.
    short_id = hashlib.blake2b(operation.key_id.encode(), digest_size=16).hexdigest()
    return f"{short_id}/{currency}/{clock_of(currency).day_number(operation.create_time_ns)}"


def count(draft: Draft, key: Key, operation: Operation) -> None:
    name, currency = _key_of(operation), operation.spending.currency
    sum_minor = draft.read_or_empty(SPENDING, name) + operation.spending.amount_minor
    if currency in key.daily_max_minor and sum_minor > key.daily_max_minor[currency]:
        wait_ns = clock_of(currency).midnight_ns(draft.now_ns, 1) - draft.now_ns
        sentence = "exceeds what is left of this API key's daily limit"
        raise RefusedError(REASON_RATE_LIMITED, "amount_minor", sentence, retry_after_s=-(-wait_ns // NS))
    draft.put(SPENDING, name, sum_minor)


def give_back(draft: Draft, operation: Operation, amount_minor: int) -> None:
    """Credit an unspent amount back to the day on which it was counted."""
    name = _key_of(operation)
    draft.put(SPENDING, name, draft.read_or_empty(SPENDING, name) - amount_minor)
