"""What the ledger keeps of customers: documents in JSON, of kinds that ConfigService does not take. Nodes of every
release apply documents alike, so none of this is a rule of the ledger. Fields are only ever added, with a default."""

from __future__ import annotations

from typing import ClassVar, TypeVar

import msgspec
from msgspec import Struct

from node.storage.books.ledger_store import LedgerStore

FORMAT = 1


class Record(Struct, frozen=True, kw_only=True):
    KIND: ClassVar[str]
    format: int = FORMAT


class Identity(Struct, frozen=True):
    id_kind: str
    id_number: str
    birth_date: str  # 1990-12-31

    @property
    def birth_year(self) -> str:
        return self.birth_date[:4]

    def key(self, currency: str) -> str:
        return f"{currency}/{self.id_kind}/{self.id_number}"


class Customer(Record, frozen=True):
    """By account number, never by phone: whoever gets the number next gets nothing of it."""

    KIND = "customer"
    registration_id: bytes  # also the request id under which its account is opened
    msisdn: str
    name: str
    identity: Identity
    tier: int
    register_time_ns: int
    language: str = ""
    agent_account: int = 0
    operator: str = ""
    photo_is_missing: bool = True

    @property
    def id_was_seen(self) -> bool:
        return bool(self.agent_account or self.operator)


class Registration(Record, frozen=True):
    """By currency and phone: it waits for the first PIN."""

    KIND = "customer_registration"
    customer: Customer
    expire_time_ns: int  # 0 = cancelled
    wrong_tries: int = 0


class Claim(Struct, frozen=True):
    """Without an account it names the one that is opened in the same entry, whose number nobody knows before."""

    registration_id: bytes
    id_was_seen: bool
    account: int = 0


class IdClaims(Record, frozen=True):
    """By Identity.key: where to look for an ID's holder. Which of them count now, the accounts say."""

    KIND = "customer_id"
    claims: tuple[Claim, ...] = ()


class PinReset(Record, frozen=True):
    """By account number. It counts only while the PIN and the recorded ID are those that it names."""

    KIND = "customer_pin_reset"
    pin_set_ns: int
    registration_id: bytes
    wrong_tries: int = 0
    ready_time_ns: int = 0  # 0 = none is asked for
    cancel_time_ns: int = 0


class PinChange(Record, frozen=True):
    """By account number. It counts only for the PIN that was set in the same entry."""

    KIND = "customer_pin_change"
    last_reset_ns: int


class Tally(Record, frozen=True):
    """Registrations of one local day, by who made them."""

    KIND = "customer_tally"
    day: int
    count: int


class Suspension(Record, frozen=True):
    """By account number: the business that froze it, and so may thaw it. Empty = only the operator may."""

    KIND = "account_suspension"
    business: str = ""
    key_ids: tuple[str, ...] = ()  # the first two API keys that froze it; release 0.2.0 recorded none


class Notice(Struct, frozen=True):
    """What the feed tells a phone."""

    change: int  # AccountChange
    currency: str
    msisdn: str
    account: int = 0
    due_time_ns: int = 0
    language: str = ""  # while there is no account that says it


class Answer(Record, frozen=True):
    """By request id: what a retry hears."""

    KIND = "customer_answer"
    status: int
    tries_left: int = 0
    grant: bytes = b""  # a permit without its signature, so that the log holds nothing that sets a PIN
    reset_ready_time_ns: int = 0
    expire_time_ns: int = 0
    age_years_min: int = 0
    proposal_id: str = ""
    notice: Notice | None = None
    content: bytes = b""  # a keyed hash of the request
    answer_time_ns: int = 0


Kept = TypeVar("Kept", bound=Record)


def read(store: LedgerStore, kind: type[Kept], key: str | int) -> Kept | None:
    document = store.document(kind.KIND, str(key))
    return decoded(document.body, kind) if document is not None else None


def decoded(body: bytes, kind: type[Kept]) -> Kept:
    record = msgspec.json.decode(body, type=kind)
    if record.format != FORMAT:
        raise ValueError(f"{kind.KIND}: format {record.format} is that of a newer release")
    return record


def encoded(record: Record) -> bytes:
    """A customer with a line for each field: a second person compares two versions of it."""
    body = msgspec.json.encode(record)
    return msgspec.json.format(body, indent=1) + b"\n" if isinstance(record, Customer) else body
