"""The one list of what the products keep for an account's holder. Each product declares its part as `Holdings`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.holdings.v1 import holdings_pb2 as pb

from node.ledger.columns import AccountKind, Column
from node.ledger.commands import OWNER
from node.ledger.records import asked_id
from node.ledger.statuses import TransferCode
from node.service.accounts.status import is_closed
from node.service.payments import waits
from node.service.payments.history import receipt_text, reference_text
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore, StoredPayment

RESERVATIONS_READ_MAX = 200  # for each account; the others are listed as one sum


@dataclass(frozen=True)
class Holdings:
    """What one product keeps for a holder. Reserved payments need no declaration, because the ledger lists them."""

    funds: Mapping[AccountKind, str] = field(default_factory=dict)  # sub-accounts, in the order of recovery
    debts: Mapping[AccountKind, str] = field(default_factory=dict)
    items: Callable[[LedgerView, int], Iterable[pb.Holding]] | None = None  # what has no account of its own
    wallets: Callable[[LedgerStore, int], Iterable[int]] | None = None  # the same person's other open wallets
    export: Callable[[LedgerView, PersonalAccount], None] | None = None  # adds details and history to a data export
    check_closing: Callable[[LedgerStore, int], None] | None = None  # refuses for what the ledger does not show
    none_because: str = ""


DECLARED: list[Holdings] = []  # Products add theirs when they are installed.
FUNDS: dict[AccountKind, str] = {}
DEBTS: dict[AccountKind, str] = {}


def declare(holdings: Holdings) -> None:
    DECLARED.append(holdings)
    FUNDS.update(holdings.funds)
    DEBTS.update(holdings.debts)


def scheduled(name: str, amount_minor: int, reference: object, other_name: str) -> pb.Holding:
    return pb.Holding(
        kind=pb.HOLDING_KIND_SCHEDULED, name=name, amount_minor=amount_minor, reference=str(reference),
        other_name=other_name,
    )  # fmt: skip


def fund_accounts(store: LedgerStore, holder: int) -> dict[int, str]:
    """Return the names of the accounts with the holder's money, by number. The holder's own account is the first."""
    return {holder: "wallet"} | _sub_accounts(store, holder, FUNDS)


def all_accounts(store: LedgerStore, holder: int) -> list[int]:
    """Return the accounts of the holder's funds, and then those of the debts."""
    return [*fund_accounts(store, holder), *_sub_accounts(store, holder, DEBTS)]


def funds_minor(store: LedgerStore, holder: int) -> int:
    return sum(store.newest_move(one)[0] for one in fund_accounts(store, holder))


def other_wallets(store: LedgerStore, holder: int) -> list[int]:
    return [wallet for one in DECLARED if one.wallets is not None for wallet in one.wallets(store, holder)]


def sources_of(view: LedgerView, holder: int, amount_minor: int) -> dict[int, int]:
    """Return how much of an amount each of the holder's accounts can supply, without borrowing."""
    sources = {}
    for account in fund_accounts(view.store, holder):
        row = view.store.columns[account].tolist()
        free_minor = row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED] - row[Column.DEBITS_PENDING]
        if (part_minor := min(amount_minor, free_minor)) > 0:
            sources[account] = part_minor
            amount_minor -= part_minor
    return sources


def recovery_of(
    view: LedgerView, chain_id: int, holder: int, amount_minor: int, payment_id: int = 0
) -> tuple[dict[int, int], bytes]:
    """Return each account's part of an amount, with waiting money, and the transfers that must precede the chain.

    The given payment's own waiting money is taken first. Other payers' waiting money is taken last.
    """
    own_minor = sum(one.amount_minor for one in waits.of_account(view.store, holder) if one.payment_id == payment_id)
    parts = sources_of(view, holder, amount_minor - own_minor)
    freed = waits.freeing(view, chain_id, holder, amount_minor - sum(parts.values()), payment_id)
    if freed.amount_minor:
        parts = {holder: parts.pop(holder, 0) + freed.amount_minor} | parts
    return parts, freed.transfers


def holdings_of(view: LedgerView, holder: int) -> list[pb.Holding]:
    """List everything, sorted by kind. A closed account has nothing, because it is empty and can never pay."""
    store, funds = view.store, fund_accounts(view.store, holder)
    if is_closed(store, holder):
        return []
    debts = _sub_accounts(store, holder, DEBTS)
    found = [
        pb.Holding(kind=kind, name=name, account_number=account, amount_minor=store.newest_move(account)[0])
        for kind, names in ((pb.HOLDING_KIND_FUNDS, funds), (pb.HOLDING_KIND_DEBT, debts))
        for account, name in names.items()
    ]
    reserved_minor = sum(store.columns.item(account, Column.DEBITS_PENDING) for account in funds)
    found += _reserved_payments(view, funds)
    found += _waiting_money(view, holder)
    found += (item for one in DECLARED if one.items is not None for item in one.items(view, holder))
    reserved_minor -= sum(one.amount_minor for one in found if one.kind == pb.HOLDING_KIND_RESERVED)
    if reserved_minor > 0:
        found.append(pb.Holding(kind=pb.HOLDING_KIND_RESERVED, name="other", amount_minor=reserved_minor))
    found += (
        pb.Holding(
            kind=pb.HOLDING_KIND_OTHER_WALLET, name="wallet", account_number=one, amount_minor=funds_minor(store, one)
        )
        for one in other_wallets(store, holder)
    )
    return sorted(found, key=lambda one: one.kind)


def _sub_accounts(store: LedgerStore, holder: int, names: Mapping[AccountKind, str]) -> dict[int, str]:
    ledger = store.columns.item(holder, Column.LEDGER)
    return {
        account: name
        for kind, name in names.items()
        if (account := store.account_by_handle(ledger, OWNER, f"{holder}/{kind:d}"))
    }


def _reserved_payments(view: LedgerView, accounts: Iterable[int]) -> Iterator[pb.Holding]:
    store, sums_minor, payments = view.store, Counter[str](), {}
    for account in accounts:
        for reference in store.waiting_references([*TransferCode], debit_account=account)[:RESERVATIONS_READ_MAX]:
            if (payment := view.history.payment_of(leg := store.transfer_at(reference))) is not None:
                payments[receipt := receipt_text(store, payment)] = payment
                sums_minor[receipt] += int(leg.record["amount_minor"])
    for receipt, payment in payments.items():
        if view.time_ns() < (due_ns := waits.due_ns(store, payment)):
            party = outside_party(store, payment)
            payee = f"{party.institution_name} {party.number}" if party is not None else reference_text(payment)
            yield _reserved(store, "waiting_payment", payment, sums_minor[receipt], payee, due_ns)
        else:
            yield _reserved(store, "payment", payment, sums_minor[receipt])


def _waiting_money(view: LedgerView, holder: int) -> Iterator[pb.Holding]:
    for one in waits.of_account(view.store, holder)[:RESERVATIONS_READ_MAX]:
        if (payment := view.history.payment(one.payment_id)) is not None:
            payer = view.parties.name_of(int(payment.record["payer_account"]))
            yield _reserved(view.store, "waiting_money", payment, one.amount_minor, payer, one.until_ns)


def _reserved(
    store: LedgerStore, name: str, payment: StoredPayment, amount_minor: int, other_name: str = "", until_ns: int = 0
) -> pb.Holding:
    return pb.Holding(
        kind=pb.HOLDING_KIND_RESERVED, name=name, amount_minor=amount_minor, reference=receipt_text(store, payment),
        payment_kind=int(payment.record["kind"]), other_name=other_name, until_time_ns=until_ns,
        payment_id=asked_id(payment.record).to_bytes(16) if until_ns else b"",
    )  # fmt: skip
