"""Sanctions screening of people without an account here: who is blocked, whom a request names, and their payments.

A block is a set of marks. A mark is the hash of a number or a name, so it compares equal on every rail.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Iterable, Sequence

from kibubu.business.v1.accounts_pb2 import BatchRow
from kibubu.business.v1.operations_pb2 import NamedParty
from kibubu.business.v1.operations_pb2 import Transaction as ApiTransaction
from kibubu.feed.v1 import feed_pb2
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from kibubu_client.phones import national, normalised
from node.ledger.columns import AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus
from node.service.payments.history import PaymentHistory, id_of, receipt_text
from node.service.payments.order import OK, Order
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import Fields

MARK = re.compile(r"[0-9a-f]{32}")
MARKS_MAX = 64  # in one block
_ACCENTS = re.compile("['’\u0300-\u036f]")
_IBAN = re.compile(r"[A-Z]{2}[0-9]{2}[0-9A-Z]{11,30}")
_SHORT_FORM_CHARACTERS_MIN = 8  # with the zeros that pad it
_WITH_CHECK_DIGITS = "AO BE BF BI BJ CF CG CI CM CV DJ DZ FR GA GQ GW KM MA MC MG ML MR MZ NE PT SN ST TD TG TN"
_CHARACTERS_AFTER_ACCOUNT = dict.fromkeys(_WITH_CHECK_DIGITS.split(), 2) | {"MU": 6, "SC": 3}
NAMES_MAX, NAME_BYTES_MAX = 6, 160  # for one payment; the rest of a longer name is not screened
HELD_S = 50 * 365 * 86_400  # The analysts' queue finds only reservations that have a time-out.


class Block(JsonRecord, frozen=True):
    marks: tuple[str, ...] = ()  # empty once the block is lifted


BLOCK = RecordType("party-block", TEXT_KEY, versioned_json(Block))  # by the ID that the caller chose


def number_marks(number: str, sender_currency: str = "") -> set[str]:
    """Return the marks of a phone, meter or account number. Incoming payments name no bank, so marks have none.

    A partner may give its sender's phone number in the national form of `sender_currency`.
    """
    forms = (number, normalised(number, sender_currency)) if sender_currency else (number,)
    return _marks("number", forms) | _marks("in iban", _short_forms(number))


def _marks(kind: str, numbers: Iterable[str]) -> set[str]:
    compact = (_compact(one).lstrip("0") for one in numbers)
    return {_mark(kind, one) for one in compact if one and not one.isalpha()}  # Banks write NOTPROVIDED.


def _compact(number: str) -> str:
    return "".join(filter(str.isalnum, number)).upper()


def _short_forms(number: str) -> list[str]:
    """Return the account numbers that an IBAN may stand for, with and without the bank's and the branch's code."""
    if not _IBAN.fullmatch(iban := _compact(number)):
        return []
    ends = {len(iban), len(iban) - _CHARACTERS_AFTER_ACCOUNT.get(iban[:2], 0)}
    return [iban[start:end] for end in ends for start in range(4, end - _SHORT_FORM_CHARACTERS_MIN + 1)]


def marks_to_block(number: str, currency: str) -> set[str]:
    """Return the marks of every form of a number. Some banks and billers take a phone number as the account number.

    An IBAN and its short form block each other, but two IBANs that end alike do not.
    """
    msisdn = normalised(number, currency)
    forms = (number, msisdn, msisdn and national(msisdn, currency), *_short_forms(number))
    return _marks("number", forms) | _marks("in iban", [number])


def name_marks(name: str) -> set[str]:
    """Return the mark of a name's words, whatever their order, case, accents and punctuation are."""
    words = re.findall(r"\w+", _ACCENTS.sub("", unicodedata.normalize("NFKD", name).casefold()))
    return {_mark("name", *sorted(words))} if words else set()


def _mark(*parts: str) -> str:
    return hashlib.blake2b(" ".join(parts).encode(), digest_size=16, person=b"party").hexdigest()


class BlockedParties:
    """The blocks in force. They are few, so all of them are read again when one changes."""

    def __init__(self, store: LedgerStore) -> None:
        self._store, self._version, self._marks = store, -1, frozenset[str]()

    @property
    def marks(self) -> frozenset[str]:
        if self._version != (version := self._store.kind_version(BLOCK.name)):
            blocks = (one.value for page in BLOCK.pages(self._store) for one in page)
            self._marks, self._version = frozenset(mark for one in blocks for mark in one.marks), version
        return self._marks

    def has(self, number: str = "", name: str = "", sender_currency: str = "") -> bool:
        if not (marks := self.marks):
            return False
        return bool(marks & number_marks(number, sender_currency) or (name and marks & name_marks(name)))


class NamedPerson(Struct, frozen=True):
    name: str
    is_sender: bool


class Named(JsonRecord, frozen=True):
    """The people whom a business's request names, such as the sender of a remittance that the business pays out.

    Sanctions screening reads them from the change feed. A payment to a blocked person is refused. One from a blocked
    person is held, and reaches the analysts' queue only when the block is lifted.
    """

    account: int  # the payment's customer, or else its payer; this account's key encrypts the names
    amount_minor: int
    currency: str
    people: tuple[NamedPerson, ...]


def _personal(fields: Fields, _: str, named: Named) -> Named:
    people = (replace(one, name=fields.of_account(named.account, one.name)) for one in named.people)
    return replace(named, people=tuple(people))


# By the ID of the payment's first leg. It is written before the payment, which may never be made.
NAMED = RecordType("named-parties", ID_KEY, versioned_json(Named), personal=_personal, is_finished=always)


def keep_named_parties(
    view: LedgerView, draft: Transaction, first_id: int, payment: ApiTransaction | BatchRow, names: Sequence[NamedParty]
) -> None:
    """Store the names that differ from the account holders' own, which are screened with their accounts."""
    payer, payee, people = payment.payer.account_number, payment.payee.account_number, []
    for one in names:
        name = "".join(filter(str.isprintable, " ".join(one.name.split())))
        if name and name_marks(name) != name_marks(view.parties.name_of(payer if one.is_sender else payee)):
            people.append(NamedPerson(name.encode()[:NAME_BYTES_MAX].decode(errors="ignore"), one.is_sender))
    if people and view.store.rules >= ATOMIC_GROUPS:  # An older node would not know that the record is personal.
        account = payee if payee and view.parties.kind_of(payee) == AccountKind.CUSTOMER else payer
        draft.overwrite(NAMED, first_id, Named(account, payment.amount_minor, payment.currency, tuple(people)))


def named_party_refusal(view: LedgerView, first_id: int) -> PaymentStatus:
    """Return the refusal of a payment whose request names a blocked person, or OK."""
    blocked = view.cached(BlockedParties)
    return _refusal(view.store, blocked, first_id) if blocked.marks else OK


def _refusal(store: LedgerStore, blocked: BlockedParties, first_id: int) -> PaymentStatus:
    named = NAMED.read(store, first_id)
    if named is None or not (found := [one for one in named.people if blocked.has(name=one.name)]):
        return OK
    return PaymentStatus.PAYER_FROZEN if any(one.is_sender for one in found) else PaymentStatus.PAYEE_FROZEN


def with_blocks(view: LedgerView, first_id: int, order: Order) -> Order:
    """Hold or refuse an order that names a blocked person. Cash, goods and money for a partner cannot be held."""
    if not (status := named_party_refusal(view, first_id)):
        return order
    if status is PaymentStatus.PAYER_FROZEN and order.terms.may_be_held and not order.terms.has_outside_party:
        return replace(order, posting=replace(order.posting, waits_s=HELD_S, waits_as=PaymentStatus.HELD_FOR_REVIEW))
    return order.refused(status)


def names_blocked_person(store: LedgerStore, held: StoredPayment) -> bool:
    """Return whether a held payment names a blocked person, so that nobody may release or return it."""
    leg = held.transfers[0]
    return bool(_refusal(store, BlockedParties(store), int(leg["id_hi"]) << 64 | int(leg["id_lo"])))


def named_payments(store: LedgerStore, first_id: int) -> list[feed_pb2.OutsidePayment]:
    """Return a business's payment once for each person whom its request names."""
    if (record := NAMED.newest(store, first_id)) is None:
        return []
    named, leg = record.value, store.lookup_transfer(first_id)
    common = feed_pb2.OutsidePayment(
        payment_id=first_id.to_bytes(16, "big"), timestamp_ns=record.timestamp_ns, account_number=named.account,
        amount_minor=named.amount_minor, currency=named.currency,
    )  # fmt: skip
    if leg is not None and (stored := PaymentHistory(store).payment_of(leg)) is not None:
        common.receipt, common.timestamp_ns = receipt_text(store, stored), stored.timestamp_ns
        common.position, common.offset = stored.position, stored.offset
    payments = []
    for number, person in enumerate(named.people, 1):
        payments.append(feed_pb2.OutsidePayment(name=person.name, is_incoming=person.is_sender, named_party=number))
        payments[-1].MergeFrom(common)
    return payments


def outside_payment(store: LedgerStore, stored: StoredPayment) -> feed_pb2.OutsidePayment | None:
    """Return the payment with its outside party, or None if it has none."""
    if (party := outside_party(store, stored)) is None:
        return None
    record = stored.record
    currency = BY_NUMBER.get(int(record["ledger"]))
    return feed_pb2.OutsidePayment(
        payment_id=id_of(stored).to_bytes(16, "big"), receipt=receipt_text(store, stored),
        timestamp_ns=stored.timestamp_ns, is_incoming=party.is_payer,
        account_number=int(record["payee_account" if party.is_payer else "payer_account"]),
        amount_minor=int(record["amount_minor"]), currency=currency.letters if currency else "",
        name=party.name, number=party.number, institution=party.institution,
        position=stored.position, offset=stored.offset,
    )  # fmt: skip
