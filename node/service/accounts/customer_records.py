"""The records that the ledger keeps about customers. ConfigService cannot write them."""

from __future__ import annotations

from msgspec import Struct

from node.service.records.codecs import BYTES_KEY, NUMBER_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType


class Identity(Struct, frozen=True):
    id_kind: str
    id_number: str
    birth_date: str  # 1990-12-31

    @property
    def birth_year(self) -> str:
        return self.birth_date[:4]

    def key(self, currency: str) -> str:
        return f"{currency}/{self.id_kind}/{self.id_number}"


class Customer(JsonRecord, frozen=True):
    """By account number, never by phone: whoever gets the number next gets nothing of it."""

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


class Registration(JsonRecord, frozen=True):
    """By currency and phone: it waits for the first PIN."""

    customer: Customer
    expire_time_ns: int  # 0 = cancelled
    wrong_tries: int = 0


class Claim(Struct, frozen=True):
    """Without an account it names the one that is opened in the same entry, whose number nobody knows before."""

    registration_id: bytes
    id_was_seen: bool
    account: int = 0


class IdClaims(JsonRecord, frozen=True):
    """By Identity.key: where to look for an ID's holder. Which of them count now, the accounts say."""

    claims: tuple[Claim, ...] = ()


class PinReset(JsonRecord, frozen=True):
    """By account number. It counts only while the PIN and the recorded ID are those that it names."""

    pin_set_ns: int
    registration_id: bytes
    wrong_tries: int = 0
    ready_time_ns: int = 0  # 0 = none is asked for
    cancel_time_ns: int = 0


class PinChange(JsonRecord, frozen=True):
    """By account number. It counts only for the PIN that was set in the same entry."""

    last_reset_ns: int


class Tally(JsonRecord, frozen=True):
    """Registrations of one local day, by who made them."""

    day: int
    count: int


class Suspension(JsonRecord, frozen=True):
    """By account number: the business that froze it, and so may thaw it. Empty = only the operator may."""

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


class Answer(JsonRecord, frozen=True):
    """By request id: what a retry hears."""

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


CUSTOMER = RecordType("customer", NUMBER_KEY, versioned_json(Customer, indented=True))
REGISTRATION = RecordType("customer_registration", TEXT_KEY, versioned_json(Registration))
ID_CLAIMS = RecordType("customer_id", TEXT_KEY, versioned_json(IdClaims))
PIN_RESET = RecordType("customer_pin_reset", NUMBER_KEY, versioned_json(PinReset))
PIN_CHANGE = RecordType("customer_pin_change", NUMBER_KEY, versioned_json(PinChange))
TALLY = RecordType("customer_tally", TEXT_KEY, versioned_json(Tally))
SUSPENSION = RecordType("account_suspension", NUMBER_KEY, versioned_json(Suspension))
ANSWER = RecordType("customer_answer", BYTES_KEY, versioned_json(Answer))
