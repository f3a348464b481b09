"""Keeps the people whom a business's request names, such as the sender of a remittance that the business pays out.

Sanctions screening reads them from the change feed. A payment to a blocked person is refused. One from a blocked person
is held, and reaches the analysts' queue only when the block is lifted.
"""

from __future__ import annotations

from collections.abc import Sequence

from kibubu.business.v1.accounts_pb2 import BatchRow
from kibubu.business.v1.operations_pb2 import NamedParty
from kibubu.business.v1.operations_pb2 import Transaction as ApiTransaction
from msgspec import Struct
from msgspec.structs import replace

from node.ledger.columns import AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus
from node.service.payments.blocked_parties import BlockedParties, name_marks
from node.service.payments.order import OK, Order
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.personal_data import Fields

NAMES_MAX, NAME_BYTES_MAX = 6, 160  # for one payment; the rest of a longer name is not screened
HELD_S = 50 * 365 * 86_400  # The analysts' queue finds only reservations that have a time-out.


class NamedPerson(Struct, frozen=True):
    name: str
    is_sender: bool


class Named(JsonRecord, frozen=True):
    account: int  # the payment's customer, or else its payer; this account's key encrypts the names
    amount_minor: int
    currency: str
    people: tuple[NamedPerson, ...]


def _personal(fields: Fields, _: str, named: Named) -> Named:
    people = (replace(one, name=fields.of_account(named.account, one.name)) for one in named.people)
    return replace(named, people=tuple(people))


# By the ID of the payment's first leg. It is written before the payment, which may never be made.
NAMED = RecordType("named-parties", ID_KEY, versioned_json(Named), personal=_personal, is_finished=always)


def keep(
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


def refusal(view: LedgerView, first_id: int) -> PaymentStatus:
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
    if not (status := refusal(view, first_id)):
        return order
    if status is PaymentStatus.PAYER_FROZEN and order.terms.may_be_held and not order.terms.has_outside_party:
        return replace(order, posting=replace(order.posting, waits_s=HELD_S, waits_as=PaymentStatus.HELD_FOR_REVIEW))
    return order.refused(status)


def is_blocked(store: LedgerStore, held: StoredPayment) -> bool:
    """Return whether a held payment names a blocked person, so that nobody may release or return it."""
    leg = held.transfers[0]
    return bool(_refusal(store, BlockedParties(store), int(leg["id_hi"]) << 64 | int(leg["id_lo"])))
