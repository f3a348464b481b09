"""The records that the ledger keeps about callbacks."""

from __future__ import annotations

import hashlib
from functools import partial

from kibubu.business.v1 import callbacks_pb2

from node.service.records.codecs import BYTES_KEY, NUMBER_KEY, TEXT_KEY, prefixed_proto
from node.service.records.record_type import RecordType, always, never
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import Fields

AUTHOR = "kibubu"


def _personal(fields: Fields, _: str, delivery: callbacks_pb2.Delivery) -> callbacks_pb2.Delivery:
    """Convert the bodies of the last attempt, which are empty once any customer whom they may name is erased."""
    if not delivery.HasField("last_attempt"):
        return delivery
    attempt, (first, *others) = delivery.last_attempt, delivery.customer_accounts or [delivery.account_number]
    if delivery.registration_id or not first:
        convert = partial(fields.of_registration, delivery.registration_id or delivery.event.operation.operation_id)
    else:
        convert = partial(fields.of_account, first)
    is_kept = all(fields.of_account(account, "kept") for account in others)
    attempt.body, attempt.answer = (
        convert(body.decode("latin-1")).encode("latin-1") if is_kept else b"" for body in (attempt.body, attempt.answer)
    )
    return delivery


# By delivery_key. The versions of a delivery are the history of its attempts.
DELIVERY = RecordType(
    "callback",
    TEXT_KEY,
    prefixed_proto(callbacks_pb2.Delivery),
    personal=_personal,
    is_finished=lambda one: one.state != callbacks_pb2.DELIVERY_STATE_PENDING,
)
# by business
OUTBOX = RecordType("callback_outbox", TEXT_KEY, prefixed_proto(callbacks_pb2.Outbox), is_finished=never)
# by Queue.key_of
PAGE = RecordType("callback_page", TEXT_KEY, prefixed_proto(callbacks_pb2.QueuePage), is_finished=never)
MARK = RecordType("callback_mark", TEXT_KEY, prefixed_proto(callbacks_pb2.LogMark), is_finished=never)  # by MARK_KEY
SWITCH = RecordType("callback_switch", TEXT_KEY, prefixed_proto(callbacks_pb2.AddressSwitch))  # by address_key
REGISTRATION = RecordType("callback_registration", NUMBER_KEY, prefixed_proto(callbacks_pb2.Registration))
# by payment ID
VERDICT = RecordType("callback_verdict", BYTES_KEY, prefixed_proto(callbacks_pb2.Verdict), is_finished=always)
SALTS = RecordType("callback_salts", TEXT_KEY, prefixed_proto(callbacks_pb2.SigningSalts))  # by business
MARK_KEY = "log"


def delivery_key(business: str, number: int) -> str:
    return f"{business}/{number:012}"


def address_key(business: str, url: str) -> str:
    return f"{business}/{hashlib.blake2b(url.encode(), digest_size=12).hexdigest()}"


def is_switched_off(store: LedgerStore, business: str, url: str) -> bool:
    return SWITCH.read_or_empty(store, address_key(business, url)).is_off
