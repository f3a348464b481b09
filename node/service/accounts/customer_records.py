"""The records that the ledger keeps about customers, such as identities, PIN changes, notices and legal holds.

ConfigService cannot write them. A notice of an account change contains no name and no ID data. A legal hold prevents
the erasure of a person's data while a court or an authority needs it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from kibubu.raft.v1 import raft_pb2
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import Column
from node.payments.plan import derived_id
from node.service.records.codecs import BYTES, BYTES_KEY, NUMBER_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always, never
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import Fields

# An approver must not learn of a compliance case, so this gives no reason.
NOT_ERASABLE = "person: the data cannot be erased at present"


class Identity(Struct, frozen=True):
    """The identity document that a customer registered with."""

    id_kind: str
    id_number: str
    birth_date: str  # in ISO format, such as 1990-12-31

    @property
    def birth_year(self) -> str:
        return self.birth_date[:4]

    def key(self, currency: str) -> str:
        """Return the document's key in ID_CLAIMS from before encryption. Later keys are keyed hashes of it."""
        return f"{currency}/{self.id_kind}/{self.id_number}"


class Customer(JsonRecord, frozen=True):
    """A customer's KYC record.

    It is keyed by account number, so the next owner of the phone number inherits nothing.
    """

    registration_id: bytes  # also the request ID of the command that opens the account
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

    @property
    def is_erased(self) -> bool:
        return not self.identity.id_number

    def converted(self, convert: Callable[[str], str]) -> Customer:
        """Return this record with each personal field encrypted or decrypted."""
        identity = Identity(self.identity.id_kind, convert(self.identity.id_number), convert(self.identity.birth_date))
        return replace(self, name=convert(self.name), identity=identity)


class Registration(JsonRecord, frozen=True):
    """A registration that is pending until the customer sets a first PIN. It is keyed by currency and phone number."""

    customer: Customer
    expire_time_ns: int  # 0 if the registration was cancelled
    wrong_tries: int = 0


class Claim(Struct, frozen=True):
    """One registration's use of an identity document.

    `account` is 0 if the account is opened in the same log entry, because its number is not known in advance.
    """

    registration_id: bytes
    id_was_seen: bool
    account: int = 0


class IdClaims(JsonRecord, frozen=True):
    """The registrations that have used one identity document, keyed by `Identity.key`.

    Whether a claim still applies depends on the current state of its account.
    """

    claims: tuple[Claim, ...] = ()


class PinReset(JsonRecord, frozen=True):
    """The state of a PIN reset by phone, keyed by account number.

    It applies only while the account still has the PIN and the KYC registration that it names.
    """

    pin_set_ns: int
    registration_id: bytes
    wrong_tries: int = 0
    ready_time_ns: int = 0  # 0 if no reset has been requested
    cancel_time_ns: int = 0


class PinChange(JsonRecord, frozen=True):
    """Records that a PIN was changed with the old PIN, rather than reset.

    It is keyed by account number, and applies only to the PIN that was set in the same log entry.
    """

    last_reset_ns: int


class Tally(JsonRecord, frozen=True):
    """The number of registrations on one local day, keyed by the registering party."""

    day: int
    count: int


class Suspension(JsonRecord, frozen=True):
    """Records which business froze an account and may therefore unfreeze it.

    It is keyed by account number. If `business` is empty, only the operator may unfreeze the account.
    """

    business: str = ""
    key_ids: tuple[str, ...] = ()  # the first two API keys that froze it; release 0.2.0 recorded none


class Notice(Struct, frozen=True):
    """An account change that the change feed publishes, so that the customer is notified by SMS."""

    change: int  # a value of the enum AccountChange
    currency: str
    msisdn: str
    account: int = 0
    due_time_ns: int = 0
    language: str = ""  # set only if the customer has no account yet


class Answer(JsonRecord, frozen=True):
    """The stored response to a customer request, keyed by request ID. A retry receives the same response."""

    status: int
    tries_left: int = 0
    grant: bytes = b""  # a PIN permit without its signature, so that nothing in the log can be used to set a PIN
    reset_ready_time_ns: int = 0
    expire_time_ns: int = 0
    age_years_min: int = 0
    proposal_id: str = ""
    notice: Notice | None = None
    content: bytes = b""  # a keyed hash of the request
    answer_time_ns: int = 0


class LegalHolds(JsonRecord, frozen=True):
    """The holds on one thing that an erasure can destroy. The key is an account number, or a key's ID in hex."""

    references: tuple[str, ...] = ()


def _of_customer(fields: Fields, account: str, customer: Customer) -> Customer:
    return customer.converted(partial(fields.of_account, int(account)))


def _of_registration(fields: Fields, _: str, waiting: Registration) -> Registration:
    convert = partial(fields.of_registration, waiting.customer.registration_id)
    return replace(waiting, customer=waiting.customer.converted(convert))


CUSTOMER = RecordType(
    "customer", NUMBER_KEY, versioned_json(Customer, indented=True), personal=_of_customer,
    is_erased=lambda customer: customer.is_erased,
)  # fmt: skip
REGISTRATION = RecordType(
    "customer_registration", TEXT_KEY, versioned_json(Registration), personal=_of_registration,
    is_erased=lambda waiting: waiting.customer.is_erased,
)  # fmt: skip
ID_CLAIMS = RecordType("customer_id", TEXT_KEY, versioned_json(IdClaims))
PIN_RESET = RecordType("customer_pin_reset", NUMBER_KEY, versioned_json(PinReset))
PIN_CHANGE = RecordType("customer_pin_change", NUMBER_KEY, versioned_json(PinChange))
TALLY = RecordType("customer_tally", TEXT_KEY, versioned_json(Tally), is_finished=never)
SUSPENSION = RecordType("account_suspension", NUMBER_KEY, versioned_json(Suspension))
ANSWER = RecordType("customer_answer", BYTES_KEY, versioned_json(Answer), is_finished=always)
LEGAL_HOLD = RecordType("legal_hold", TEXT_KEY, versioned_json(LegalHolds))
# Empty, by account, or under 0 for a person without one. Writing it puts the export into the audit log.
EXPORT = RecordType("customer_export", NUMBER_KEY, BYTES)


def last_reset_ns(store: LedgerStore, account: int) -> int:
    """Return when the account's PIN was last set without the previous PIN being entered.

    The ledger stores one timestamp for a change and a reset. A reset requires the customer's ID and a change does not,
    so a thief must not be able to get an easier step-up challenge by changing the PIN.
    """
    pin_set_ns, change = int(store.columns[account, Column.PIN_SET_NS]), PIN_CHANGE.newest(store, account)
    if change is None or change.timestamp_ns != pin_set_ns:
        return pin_set_ns
    return change.value.last_reset_ns


def note_of_pin_change(store: LedgerStore, account: int) -> raft_pb2.Command:
    """Return the command that records a PIN change. It must be logged in the same entry as the new PIN."""
    number = derived_id(account, "PIN changed", int(store.columns[account, Column.PIN_SET_NS]))
    return PIN_CHANGE.put(account, PinChange(last_reset_ns(store, account)), request_id=number)


def notice_command(request_id: int, change: int, account: int, ledger: int, due_time_ns: int = 0) -> raft_pb2.Command:
    """Return a command whose only effect is to notify an account's owner.

    Nodes of older releases publish it in the change feed at the same offset.
    """
    currency = BY_NUMBER[ledger].letters if ledger in BY_NUMBER else ""
    key = request_id.to_bytes(16, "big")
    return ANSWER.put(key, Answer(0, notice=Notice(change, currency, "", account, due_time_ns)), request_id=key)


def erased_by(commands: Iterable[raft_pb2.Command]) -> set[str]:
    """Return the keys of the holds that would forbid these commands."""
    return {str(one.erase_account.account_number or one.destroy_key.key_id.hex()) for one in commands} - {""}


def check_unapplied_holds(
    commands: Iterable[raft_pb2.Command], unapplied: Callable[[], Iterable[raft_pb2.Command]]
) -> None:
    """Raise InvalidRequestError if a hold on what the commands erase is on its way to the log."""
    keys = erased_by(commands)
    if keys and any(one.put_document.key in keys and LEGAL_HOLD.written_by(one) for one in unapplied()):
        raise InvalidRequestError(NOT_ERASABLE)
