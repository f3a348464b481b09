"""The records that the ledger keeps about callbacks, and the registered URLs and signing secrets read from them.

Signing secrets are derived from the PIN key, so that no log or backup contains one. A secret uses the PIN key that was
in force when its salt was written, so rotating the PIN key changes no secret.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from base64 import b64encode
from functools import lru_cache, partial

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind
from node.ledger.tiers import NS
from node.payments.kinds import MERCHANT_KEYS
from node.service.api_keys.keys import API_KEY, BUSINESS_ACCOUNT, Keys
from node.service.limits import NAMES_REMEMBERED_MAX
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES_KEY, NUMBER_KEY, TEXT_KEY, prefixed_proto
from node.service.records.record_type import RecordType, RecordVersion, always, never
from node.service.settings.key_ring import PIN_KEY_FINGERPRINT, KeyRing
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import Fields

AUTHOR = "kibubu"
MERCHANTS = {int(AccountKind.TILL): "till", int(AccountKind.PAYBILL): "paybill"}
RETURNS = (PaymentKind.REVERSAL, PaymentKind.REFUND)  # a shop would mistake its own returned money for a sale
ONE_URL_FOR_BOTH = "must differ from the confirmation URL while validation is on"
_SETTINGS_REMEMBERED_MAX = 4_096
_PURPOSE = b"kibubu: signs callbacks\0"  # No other use of the PIN key has this prefix.


def _personal(fields: Fields, _: str, delivery: pb.Delivery) -> pb.Delivery:
    """Convert the bodies of the last attempt, which are empty once any customer whom they may name is erased."""
    if not delivery.HasField("last_attempt"):
        return delivery
    attempt, (first, *others) = delivery.last_attempt, delivery.customer_accounts[:] or [delivery.account_number]
    if delivery.registration_id or not first:
        convert = partial(fields.of_registration, delivery.registration_id or delivery.event.operation.operation_id)
    else:
        convert = partial(fields.of_account, first)
    if others and not all(fields.of_account(account, "kept") for account in others):
        attempt.body = attempt.answer = b""
    attempt.body = convert(attempt.body.decode("latin-1")).encode("latin-1")
    attempt.answer = convert(attempt.answer.decode("latin-1")).encode("latin-1")
    return delivery


# By delivery_key. The versions of a delivery are the history of its attempts.
DELIVERY = RecordType(
    "callback",
    TEXT_KEY,
    prefixed_proto(pb.Delivery),
    personal=_personal,
    is_finished=lambda one: one.state != pb.DELIVERY_STATE_PENDING,
    is_joined=True,
)
OUTBOX = RecordType("callback_outbox", TEXT_KEY, prefixed_proto(pb.Outbox), is_finished=never)  # by business
PAGE = RecordType("callback_page", TEXT_KEY, prefixed_proto(pb.QueuePage), is_finished=never)  # by Queue.key_of
MARK = RecordType("callback_mark", TEXT_KEY, prefixed_proto(pb.LogMark), is_finished=never)  # by MARK_KEY
SWITCH = RecordType("callback_switch", TEXT_KEY, prefixed_proto(pb.AddressSwitch))  # by address_key
REGISTRATION = RecordType("callback_registration", NUMBER_KEY, prefixed_proto(pb.Registration))
# by payment ID
VERDICT = RecordType("callback_verdict", BYTES_KEY, prefixed_proto(pb.Verdict), is_finished=always)
SALTS = RecordType("callback_salts", TEXT_KEY, prefixed_proto(pb.SigningSalts))  # by business
MARK_KEY = "log"


def delivery_key(business: str, number: int) -> str:
    return f"{business}/{number:012}"


def address_key(business: str, url: str) -> str:
    return f"{business}/{hashlib.blake2b(url.encode(), digest_size=12).hexdigest()}"


def is_switched_off(store: LedgerStore, business: str, url: str) -> bool:
    return SWITCH.read_or_empty(store, address_key(business, url)).is_off


class Registrations:
    def __init__(self, view: LedgerView, keys: Keys) -> None:
        self._store, self._keys = view.store, keys
        # each account's registration, with its log position
        self._newest: dict[int, tuple[int, pb.Registration | None]] = {}
        self._versions = (-1, -1)

    def of(self, account: int, position: int = 0) -> pb.Registration | None:
        """Return the registration in force at a log position, or now for 0.

        It is cached, as every shop payment reads it.
        """
        versions = self._store.kind_version(REGISTRATION.name), self._store.kind_version(BUSINESS_ACCOUNT.name)
        if versions != self._versions or len(self._newest) >= NAMES_REMEMBERED_MAX:
            self._versions, self._newest = versions, {}
        if account not in self._newest:
            record = REGISTRATION.newest(self._store, account)
            self._newest[account] = (record.position, self._if_of_owner(record)) if record else (0, None)
        since, registration = self._newest[account]
        return self._earlier(account, position) if 0 < position < since else registration

    def _earlier(self, account: int, position: int) -> pb.Registration | None:
        versions = REGISTRATION.versions(self._store, account, limit=1)
        while versions and versions[0].position > position:
            versions = REGISTRATION.versions(self._store, account, versions[0].version, 1)
        return self._if_of_owner(versions[0]) if versions else None

    def _if_of_owner(self, record: RecordVersion[pb.Registration]) -> pb.Registration | None:
        """Return the registration, or None if its account has since moved to another business."""
        registration = record.value
        owned = self._keys.business_account(int(record.key))
        if owned is None or owned.business != registration.business:
            return None
        registration.is_validation_off = owned.has_validation is False
        return registration


def has_one_url(registration: pb.Registration) -> bool:
    """Return whether validation and confirmation share a URL, so that a receiver would book each payment twice."""
    return bool(registration.validation_url) and registration.validation_url == registration.confirmation_url


def incoming_between(view: LedgerView, payer_account: int, payee_account: int) -> pb.Incoming:
    payer_name, payer = view.parties.shown(payer_account)
    return pb.Incoming(
        currency=view.tariffs.currency_of(view.store.columns.item(payee_account, Column.LEDGER)),
        account_key=MERCHANTS[view.parties.kind_of(payee_account)],
        short_code=view.parties.handle_of(payee_account, *MERCHANT_KEYS),
        payer=payer,
        payer_name=payer_name,
        payer_account=payer_account if payer_name else 0,
    )


def signing_keys(view: LedgerView, business: str) -> dict[bytes, int]:
    """Return the active signing keys with their expiry times. The current key comes first, with 0 for no expiry."""
    versions = SALTS.versions(view.store, business, limit=2)
    salts = versions[0].value if versions else pb.SigningSalts()
    current_ns, previous_ns, *_ = *(one.timestamp_ns for one in versions), 0, 0
    start = _PURPOSE + business.encode() + b"\0"
    ends_ns = {hmac.digest(view.key_ring.at(current_ns), start + salts.current, "sha256"): 0}
    if view.time_ns() < (end_ns := salts.previous_expire_time_ns):
        ends_ns[hmac.digest(view.key_ring.at(previous_ns), start + salts.previous, "sha256")] = end_ns
    return ends_ns


class SendingSettings:
    """Caches the signing keys and the switched-off URLs, which every claim needs. Call `refresh` before each claim."""

    def __init__(self, view: LedgerView) -> None:
        self._view = view
        self._version: object = None
        self._keys = lru_cache(_SETTINGS_REMEMBERED_MAX)(partial(signing_keys, view))
        self.is_switched_off = lru_cache(_SETTINGS_REMEMBERED_MAX)(partial(is_switched_off, view.store))

    def refresh(self) -> None:
        kinds = SALTS.name, SWITCH.name, PIN_KEY_FINGERPRINT.name
        version = self._view.key_ring.all, *map(self._view.store.kind_version, kinds)
        if version != self._version:
            self._version = version
            self._keys.cache_clear()
            self.is_switched_off.cache_clear()

    def signing_keys(self, business: str, now_ns: int) -> list[bytes]:
        return [key for key, end_ns in self._keys(business).items() if not end_ns or now_ns < end_ns]


async def first_salts(store: LedgerStore, ring: KeyRing, business: str) -> list[raft_pb2.Command]:
    """Return the commands to log before a new business is first stored.

    Without a salt record, its secret would be derived from the first PIN key, which may have been rotated because it
    was stolen.
    """
    if ring.current == ring.all[0] or SALTS.version(store, business):
        return []
    if await asyncio.to_thread(_is_known, store, business) or SALTS.version(store, business):
        return []  # The record may have been written during the search.
    return [SALTS.put(business, pb.SigningSalts())]


def _is_known(store: LedgerStore, business: str) -> bool:
    has_account = any(one.value.business == business for page in BUSINESS_ACCOUNT.pages(store) for one in page)
    return has_account or any(one.value.business == business for page in API_KEY.pages(store) for one in page)


def signing_secrets(view: LedgerView, business: str) -> list[pb.SigningSecret]:
    return [
        pb.SigningSecret(secret="whsec_" + b64encode(key).decode(), expire_time_ns=end_ns)
        for key, end_ns in signing_keys(view, business).items()
    ]


def next_salts(view: LedgerView, business: str, salt: bytes, overlap_s: int) -> pb.SigningSalts:
    return pb.SigningSalts(
        current=salt,
        previous=SALTS.read_or_empty(view.store, business).current,
        previous_expire_time_ns=view.time_ns() + overlap_s * NS if overlap_s else 0,
    )
