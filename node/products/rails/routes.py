"""Reads the dated `rails` documents, checks a new one against the ledger, and finds the partners' accounts.

A payment is made to its partner's account. The payment's own record therefore fixes the partner, and a later change of
routes cannot send it to a second one.
"""

from __future__ import annotations

from collections import Counter

import msgspec
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS, SAFEGUARDS
from node.payments.tariff_changes import Changes
from node.products.rails.plan import (
    BACKLOG_MAX_DEFAULT,
    INSTITUTION_TABLES,
    NAME,
    PLANS,
    Institution,
    Partner,
    Plan,
)
from node.service.payments.view import LedgerView
from node.service.settings.changes import DocumentChanges
from node.service.settings.dated import Timeline
from node.storage.books.ledger_store import LedgerStore

RAILS, check_document = PLANS.record, PLANS.check_document
ACCOUNT_PREFIX = "partner-"  # the partner NAME has the system account KES/partner-NAME
SUSPENSE = "suspense"  # the system account for incoming money that no customer could be credited with


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    """Compare the routes with those that they replace. Raises ValueError if the cluster cannot use them yet."""
    plan, store = PLANS.parse(put.body), present.store
    if store.rules < SAFEGUARDS:  # With the simulated provider, an older leader would end these reservations.
        raise ValueError("kind: some node still runs an older release, which has no connectors; upgrade it first")
    for name, partner in plan.partners.items():
        for field in ("backlog_max", "deposit_max_minor"):
            if getattr(partner, field) is not None and store.rules < ATOMIC_GROUPS:
                raise ValueError(
                    f"partners.{name}.{field}: a node still runs an older release; upgrade all nodes first"
                )
        _check_accounts(store, plan, name)
    before = Routes(store).in_force(plan.currency, plan.effective_ns) or Plan(
        currency=plan.currency, effective=plan.effective
    )
    changes = Changes()
    for table in ("partners", "airtime", *INSTITUTION_TABLES):
        old, new = getattr(before, table), getattr(plan, table)
        for name in sorted(old.keys() | new.keys()):
            if old.get(name) != new.get(name):
                changes.add(f"{table}.{name}: {_shown(old.get(name))} -> {_shown(new.get(name))}")
    return changes


def _check_accounts(store: LedgerStore, plan: Plan, name: str) -> None:
    """The fraud model tells airtime from money that leaves the platform by the kind of the partner's account."""
    partner, sells_airtime = plan.partners[name], name in plan.airtime.values()
    has_incoming = partner.receives or partner.trust_deposits
    moves_money = has_incoming or any(one.partner == name for one in plan.institutions)
    if sells_airtime and moves_money:
        raise ValueError(f"partners.{name}: an airtime partner cannot serve other rails; list it again by another name")
    kinds = [AccountKind.LIQUIDITY] * (not sells_airtime) + [AccountKind.AIRTIME] * (not moves_money)
    needed = {ACCOUNT_PREFIX + name: kinds} | ({SUSPENSE: [AccountKind.SUSPENSE]} if has_incoming else {})
    for handle, allowed in needed.items():
        account = system_account(store, plan.currency, handle)
        if not account or store.columns[account, Column.KIND] not in allowed:
            raise ValueError(
                f"partners.{name}: first create an account of the kind {allowed[-1].name.lower()} with the handle "
                f"{plan.currency}/{handle}"
            )


def _shown(value: Partner | Institution | str | None) -> str:
    if value is None or isinstance(value, str):
        return value or "none"
    return ", ".join(f"{name} {one}" for name, one in msgspec.structs.asdict(value).items() if one)


def system_account(store: LedgerStore, currency: str, name: str) -> int:
    """Return the operator's account with this name, or 0."""
    if currency not in CURRENCIES:
        return 0
    return store.account_by_handle(CURRENCIES[currency].number, "system", f"{currency}/{name}")


def partner_account(store: LedgerStore, currency: str, partner: str) -> int:
    """Return the partner's prepaid or settlement account, or 0."""
    return system_account(store, currency, ACCOUNT_PREFIX + partner) if NAME.fullmatch(partner) else 0


def prepaid_minor(store: LedgerStore, account: int) -> int:
    """Return what the partner holds for the operator, less the payments that are settled or reserved."""
    row = store.applied_row(account)
    return int(row[Column.DEBITS_POSTED] - row[Column.CREDITS_POSTED] - row[Column.CREDITS_PENDING])


class Routes(Timeline[Plan]):
    def __init__(self, store: LedgerStore) -> None:
        super().__init__(store, PLANS)
        self.backlogs = Counter[int]()  # the leader's `OutgoingSchedule.backlogs`; empty on a follower

    def is_full(self, partner: Partner, account: int) -> bool:
        """Return whether the partner with this account has too many reserved payments to take another."""
        return self.backlogs[account] >= (partner.backlog_max or BACKLOG_MAX_DEFAULT)

    def partner(self, currency: str, name: str, now_ns: int) -> Partner:
        """Return a partner's settings, or the defaults if it is no longer listed."""
        plan = self.in_force(currency, now_ns)
        return plan.partners.get(name, Partner()) if plan is not None else Partner()


def routes_of(view: LedgerView) -> Routes:
    return view.cached(Routes)
