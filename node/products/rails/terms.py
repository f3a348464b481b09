"""Defines the payment kinds that go through a partner, and parses, checks and reads the dated `rails` documents.

A document lists the partners of one currency, and the airtime routes and institutions that they serve.

A payment is made to its partner's account. The payment's own record therefore fixes the partner, and a later change of
routes cannot send it to a second one.
"""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import replace
from typing import Annotated

import msgspec
from kibubu.raft.v1 import raft_pb2
from msgspec import Meta, Struct

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS, SAFEGUARDS
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, NOT_AGENTS, KindTerms, Signer
from node.payments.tariff_changes import Changes
from node.service.accounts.status import SHUT
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting, Timeline
from node.service.settings.documents import DocumentChanges
from node.storage.books.ledger_store import LedgerStore

NAME_FORM = re.compile(r"[a-z][a-z0-9-]{0,19}", re.ASCII)  # of a partner or an institution
INSTITUTION_TABLES = ("billers", "wallets", "banks")
BACKLOG_MAX_DEFAULT = 10_000  # payments that are reserved for one partner
_PREFIX = re.compile(r"[1-9][0-9]{0,14}", re.ASCII)
_NUBAN_CODE = re.compile(r"([0-9]{3}|[0-9]{5,6})?", re.ASCII)
_Minor = Annotated[int, Meta(ge=0, le=10**15)]
_ShownName = Annotated[str, Meta(max_length=20)]  # so that it fits into a USSD menu
ACCOUNT_PREFIX = "partner-"  # the partner NAME has the system account KES/partner-NAME
SUSPENSE = "suspense"  # the system account for incoming money that no customer could be credited with
BUSINESS_KINDS = frozenset(map(int, (AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT)))


class _Limited(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    amount_min_minor: _Minor = 0
    amount_max_minor: _Minor = 0  # 0 means no maximum

    def nearest_minor(self, amount_minor: int) -> int:
        """Return the amount if it is within the limits, and otherwise the limit that it breaks."""
        return max(self.amount_min_minor, min(amount_minor, self.amount_max_minor or amount_minor))


class Partner(_Limited, frozen=True, kw_only=True):
    name: _ShownName = ""
    # The minimum exceeds a connector's lease, so staff cannot refund a payment that a connector may still send.
    review_after_s: Annotated[int, Meta(ge=120, le=7 * 86_400)] = 900
    backlog_max: Annotated[int, Meta(ge=1, le=1_000_000)] | None = None  # None means BACKLOG_MAX_DEFAULT
    balance_low_minor: _Minor = 0
    receives: bool = False  # may credit customers from its account
    trust_deposits: bool = False  # may report credits on the trust account
    deposit_max_minor: _Minor | None = None  # the largest deposit that becomes float without staff


class Institution(_Limited, frozen=True, kw_only=True):
    name: _ShownName
    partner: str
    code: Annotated[str, Meta(max_length=64)] = ""


class Wallet(Institution, frozen=True, kw_only=True):
    prefixes: tuple[str, ...] = ()
    currency: str = ""  # what the recipient gets, if it is not the document's currency


class Bank(Institution, frozen=True, kw_only=True):
    nuban_code: str = ""


class Plan(Dated, frozen=True, kw_only=True):
    """One `rails` document: the partners and routes of a currency from a point in time."""

    partners: dict[str, Partner] = msgspec.field(default_factory=dict)
    airtime: dict[str, str] = msgspec.field(default_factory=dict)  # the partner's name by number prefix
    billers: dict[str, Institution] = msgspec.field(default_factory=dict)
    wallets: dict[str, Wallet] = msgspec.field(default_factory=dict)
    banks: dict[str, Bank] = msgspec.field(default_factory=dict)

    @property
    def institutions(self) -> list[Institution]:
        return [*self.billers.values(), *self.wallets.values(), *self.banks.values()]

    def airtime_partner(self, msisdn: str) -> str:
        """Return the partner of the longest matching prefix, or "" if none matches."""
        return _by_prefix(self.airtime, msisdn)

    def wallet_of(self, msisdn: str) -> str:
        """Return the ID of the provider with the longest matching prefix, or "" if none matches."""
        return _by_prefix({prefix: key for key, one in self.wallets.items() for prefix in one.prefixes}, msisdn)


def _by_prefix(routes: dict[str, str], msisdn: str) -> str:
    for length in range(len(msisdn), 0, -1):
        if (prefix := msisdn[:length]) in routes:
            return routes[prefix]
    return ""


def _check_plan(plan: Plan) -> None:
    for table in ("partners", *INSTITUTION_TABLES):
        for key, entry in getattr(plan, table).items():
            if not NAME_FORM.fullmatch(key):
                raise ValueError(f"{table}: a name must match {NAME_FORM.pattern}, is {key[:40]!r}")
            _check_entry(plan, f"{table}.{key}", entry)
    for prefix, name in plan.airtime.items():
        _check_prefix("airtime", prefix)
        _check_partner(plan, f"airtime.{prefix}", name)
    prefixes = [prefix for wallet in plan.wallets.values() for prefix in wallet.prefixes]
    if repeated := next((prefix for prefix in prefixes if prefixes.count(prefix) > 1), ""):
        raise ValueError(f"wallets: the prefix {repeated} must be listed only once")


def _check_entry(plan: Plan, field: str, entry: Partner | Institution) -> None:
    if 0 < entry.amount_max_minor < entry.amount_min_minor:
        raise ValueError(f"{field}.amount_max_minor: must not be less than amount_min_minor")
    if not entry.name.isprintable():
        raise ValueError(f"{field}.name: must have only printable characters")
    if isinstance(entry, Partner):
        return
    _check_partner(plan, f"{field}.partner", entry.partner)
    if not entry.name.strip():
        raise ValueError(f"{field}.name: must not be empty")
    if not (entry.code.isascii() and entry.code.isprintable()):
        raise ValueError(f"{field}.code: must have only printable ASCII characters")
    if isinstance(entry, Wallet):
        if (letters := entry.currency or plan.currency) not in CURRENCIES:
            raise ValueError(f"{field}.currency: must be a known currency code, is {letters[:10]!r}")
        for prefix in entry.prefixes:
            _check_prefix(f"{field}.prefixes", prefix)
    elif not entry.code:
        raise ValueError(f"{field}.code: is required; it is the code by which the partner knows this institution")
    if isinstance(entry, Bank) and not _NUBAN_CODE.fullmatch(entry.nuban_code):
        raise ValueError(f"{field}.nuban_code: must have 3, 5 or 6 digits, is {entry.nuban_code[:20]!r}")


def _check_prefix(field: str, prefix: str) -> None:
    if not _PREFIX.fullmatch(prefix):
        raise ValueError(f"{field}: a prefix must be digits that begin with the country code, is {prefix[:20]!r}")


def _check_partner(plan: Plan, field: str, name: str) -> None:
    if name not in plan.partners:
        raise ValueError(f"{field}: must name one of the partners, is {name[:40]!r}")


RAILS = RecordType("rails", TEXT_KEY, BYTES)
PLANS = DatedSetting(RAILS, Plan, _check_plan)
check_document = PLANS.check_document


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
    before = Routes(store).in_force(plan.currency, plan.effective_ns)
    changes = Changes()
    for table in ("partners", "airtime", *INSTITUTION_TABLES):
        old, new = getattr(before, table, {}), getattr(plan, table)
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
    return system_account(store, currency, ACCOUNT_PREFIX + partner) if NAME_FORM.fullmatch(partner) else 0


def is_open(store: LedgerStore, account: int) -> bool:
    return bool(account) and not store.columns[account, Column.FLAGS] & SHUT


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


def plan_now(view: LedgerView, currency: str) -> Plan | None:
    return view.cached(Routes).in_force(currency, view.time_ns())


def _outgoing(kind: PaymentKind) -> KindTerms:
    """These cannot be held for an analyst, because releasing a hold would charge the payer without sending anything."""
    return KindTerms(
        kind, "", reference_is_payee=True, has_outside_party=True, scored_as=int(kind), hands_over_at_once=True
    )


PAY_UTILITY = _outgoing(PaymentKind.PAY_UTILITY)
SEND_TO_WALLET = _outgoing(PaymentKind.SEND_TO_WALLET)
SEND_ABROAD = replace(SEND_TO_WALLET, priced_as=PaymentKind.REMITTANCE)
SEND_TO_BANK = _outgoing(PaymentKind.SEND_TO_BANK)
# It is not scored, because two members of staff have approved its only destination. The fraud lists still apply.
SETTLE_TO_BANK = replace(
    SEND_TO_BANK, kind=PaymentKind.SETTLE_TO_BANK, scored_as=0, payer_keys=BUSINESS_KEYS, payer_kinds=BUSINESS_KINDS,
    not_of_payer_kind=PaymentStatus.PAYER_IS_NO_MERCHANT,
)  # fmt: skip
# `only_in_batch` keeps it out of MakePayment. Only jobs/crediting.py builds its orders.
RECEIVE_FROM_PARTNER = KindTerms(
    PaymentKind.RECEIVE_FROM_PARTNER, "msisdn", payee_kinds=NOT_AGENTS, signer=Signer.NOBODY, is_priced=False,
    too_little=PaymentStatus.OPERATOR_HAS_NOT_THE_MONEY, has_outside_party=True, only_in_batch=True,
)  # fmt: skip

TO_INSTITUTIONS = frozenset({PAY_UTILITY.kind, SEND_TO_WALLET.kind, SEND_TO_BANK.kind, SETTLE_TO_BANK.kind})
OUTGOING_KINDS = TO_INSTITUTIONS | {PaymentKind.BUY_AIRTIME}
