"""Reads the dated `rails` documents, which name the partners and route airtime to them by number prefix.

A purchase is paid to its partner's prepaid account. The payment's own record therefore fixes the partner, and a later
change of routes cannot send it to a second one.
"""

from __future__ import annotations

import dataclasses
import re
from datetime import UTC, datetime
from typing import Annotated

import msgspec
from kibubu.raft.v1 import raft_pb2
from msgspec import Meta, Struct
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import SAFEGUARDS
from node.ledger.statuses import PaymentStatus
from node.payments.document_rules import parse_toml
from node.payments.tariff_changes import Changes
from node.service.payments import plain_orders
from node.service.payments.order import Order, Posting, Request
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.changes import DocumentChanges
from node.storage.books.ledger_store import LedgerStore

RAILS = RecordType("rails", TEXT_KEY, BYTES)
ACCOUNT_PREFIX = "partner-"  # the partner NAME has the system account KES/partner-NAME
_NAME = re.compile(r"[a-z][a-z0-9-]{0,19}", re.ASCII)
_PREFIX = re.compile(r"[1-9][0-9]{0,14}", re.ASCII)
_RESERVED = Posting(waits_as=PaymentStatus.PROVIDER_HAS_NOT_ANSWERED)  # without a time-out


class Partner(Struct, frozen=True, forbid_unknown_fields=True):
    # The minimum exceeds a connector's lease, so staff cannot refund a payment that a connector may still send.
    review_after_s: Annotated[int, Meta(ge=120, le=7 * 86_400)] = 900
    balance_low_minor: Annotated[int, Meta(ge=0)] = 0


class Plan(Struct, frozen=True, forbid_unknown_fields=True):
    """One `rails` document: the partners and routes of a currency from a point in time."""

    currency: str
    effective: Annotated[datetime, Meta(tz=True)]
    partners: dict[str, Partner] = {}
    airtime: dict[str, str] = {}  # the partner's name by number prefix

    def airtime_partner(self, msisdn: str) -> str:
        """Return the partner of the longest matching prefix, or "" if none matches."""
        prefixes = (msisdn[:length] for length in range(len(msisdn), 0, -1))
        return next(filter(None, map(self.airtime.get, prefixes)), "")


def parse_plan(body: bytes) -> Plan:
    """Raises ValueError, naming the field and the rule."""
    try:
        plan = msgspec.convert(parse_toml(body), Plan)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from error
    if plan.currency not in CURRENCIES:
        raise ValueError(f"currency: must be a known currency code, is {plan.currency[:10]!r}")
    if not 2000 <= plan.effective.year < 2200:
        raise ValueError("effective: the year must be from 2000 to 2199")
    for name in plan.partners:
        if not _NAME.fullmatch(name):
            raise ValueError(f"partners: a name must match {_NAME.pattern}, is {name[:40]!r}")
    for prefix, name in plan.airtime.items():
        if not _PREFIX.fullmatch(prefix):
            raise ValueError(f"airtime: a prefix must be digits that begin with the country code, is {prefix[:20]!r}")
        if name not in plan.partners:
            raise ValueError(f"airtime.{prefix}: must name one of the partners, is {name[:40]!r}")
    return plan


def check_document(key: str, body: bytes) -> str:
    plan = parse_plan(body)
    own_key = f"{plan.currency}/{plan.effective.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    if key and key != own_key:
        raise ValueError(f"key: must be the document's currency and effective time, {own_key}, is {key}")
    return own_key


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    """Compare the routes with those that they replace. Raises ValueError if the cluster cannot use them yet."""
    plan, store = parse_plan(put.body), present.store
    if store.rules < SAFEGUARDS:  # With the simulated provider, an older leader would end these reservations.
        raise ValueError("kind: some node still runs an older release, which has no connectors; upgrade it first")
    for name in plan.partners:
        account = partner_account(store, plan.currency, name)
        if not account or store.columns[account, Column.KIND] != AccountKind.AIRTIME:
            handle = f"{plan.currency}/{ACCOUNT_PREFIX}{name}"
            raise ValueError(f"partners.{name}: first create an account of the kind airtime with the handle {handle}")
    before = Routes(store).in_force(plan.currency, _effective_ns(plan)) or Plan(plan.currency, plan.effective)
    changes = Changes()
    for table in ("partners", "airtime"):
        old, new = getattr(before, table), getattr(plan, table)
        for name in sorted(old.keys() | new.keys()):
            if old.get(name) != new.get(name):
                changes.add(f"{table}.{name}: {_shown(old.get(name))} -> {_shown(new.get(name))}")
    return changes


def _shown(value: Partner | str | None) -> str:
    if isinstance(value, Partner):
        return f"review_after_s {value.review_after_s}, balance_low_minor {value.balance_low_minor}"
    return value or "none"


def _effective_ns(plan: Plan) -> int:
    return int(plan.effective.timestamp()) * 10**9


def partner_account(store: LedgerStore, currency: str, partner: str) -> int:
    """Return the partner's prepaid account, or 0."""
    if currency not in CURRENCIES or not _NAME.fullmatch(partner):
        return 0
    return store.account_by_handle(CURRENCIES[currency].number, "system", f"{currency}/{ACCOUNT_PREFIX}{partner}")


def prepaid_minor(store: LedgerStore, account: int) -> int:
    """Return what the operator has prepaid, less the purchases that are settled or reserved."""
    row = store.applied_row(account)
    return int(row[Column.DEBITS_POSTED] - row[Column.CREDITS_POSTED] - row[Column.CREDITS_PENDING])


class Routes:
    """Caches the parsed documents until one of them changes."""

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._cached: tuple[int, list[tuple[int, Plan]]] = -1, []

    def _plans(self) -> list[tuple[int, Plan]]:
        if self._cached[0] != (version := self._store.kind_version(RAILS.name)):
            plans = [parse_plan(one.body) for page in RAILS.pages(self._store) for one in page]
            self._cached = version, [(_effective_ns(plan), plan) for plan in reversed(plans)]  # newest first
        return self._cached[1]

    def were_ever_loaded(self) -> bool:
        return bool(self._plans())

    def in_force(self, currency: str, now_ns: int) -> Plan | None:
        return next((plan for ns, plan in self._plans() if plan.currency == currency and ns <= now_ns), None)

    def partner(self, currency: str, name: str, now_ns: int) -> Partner:
        """Return a partner's settings, or the defaults if it is no longer listed."""
        plan = self.in_force(currency, now_ns)
        return plan.partners.get(name, Partner()) if plan is not None else Partner()

    def buy_airtime(self, view: LedgerView, request: Request) -> Order | PaymentStatus:
        """Return the order for airtime from the number's partner. Without a route, no payee is found."""
        payment = request.payment
        plan = self.in_force(payment.currency, view.time_ns())
        partner = plan.airtime_partner(normalised(payment.payee, payment.currency)) if plan is not None else ""
        terms = dataclasses.replace(request.terms, payee_system=ACCOUNT_PREFIX + partner)
        order = plain_orders.pay(view, replace(request, terms=terms))
        if isinstance(order, PaymentStatus):
            return order
        order = replace(order, terms=request.terms, posting=_RESERVED)
        return order if partner else order.refused(PaymentStatus.PAYEE_NOT_FOUND)
