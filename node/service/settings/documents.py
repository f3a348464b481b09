"""Lists the kinds of configuration document with their validators, and compares a new version with the current one.

A validator takes the key and the body, and returns the key to store the document under. It raises ValueError, naming
the field and the rule. An unknown kind is refused, because nothing would read it and a typing error would go unnoticed.
"""

from __future__ import annotations

import logging
import tomllib
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES, RELEASED_CURRENCIES
from node.ledger import tiers, usage
from node.ledger.documents import tiers_in
from node.ledger.ruleset import ATOMIC_GROUPS, RELATIONS, RETURNS_AND_NUMBERS, SAFEGUARDS
from node.ledger.statuses import PaymentKind
from node.ledger.tiers import Tiers, parse_tiers
from node.payments.tariff_changes import Changes, circle_text, compare_clocks, jumps, tariff_changes
from node.payments.tariffs import KIND_NAMES, Tariff, TariffError, tariff_of
from node.service.fraud import rules as fraud_rules
from node.service.fraud import thresholds
from node.service.fraud.rules import BY_CURRENCY, DefaultAmount, FraudRules, Listed, rules_of
from node.service.settings import revoked_certificates
from node.service.settings.tariffs import KIND as TARIFF
from node.service.settings.tariffs import TariffsInForce, usable_tax_account
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
Rule = Callable[[str, bytes], str]
Describer = Callable[["DocumentChanges", raft_pb2.PutDocument], Changes]
_AHEAD_NS_MAX = 2 * 366 * 86_400 * 1_000_000_000
_LIMITS = (
    "payment_minimum_minor", "payment_maximum_minor", "day_minor", "week_minor", "month_minor", "balance_maximum_minor",
)  # fmt: skip


def _tariff(key: str, body: bytes) -> str:
    try:
        tariff = tariff_of(body, "tariff")
    except TariffError as error:
        raise ValueError(str(error)) from error
    own_key = f"{tariff.currency}/{tariff.effective.isoformat()}"
    if key and key != own_key:
        raise ValueError(f"key: must be the tariff's currency and date, {own_key}, not {key}")
    if circle := circle_text(tariff):
        _log.warning("tariff %s: %s", own_key, circle)
    return own_key


def _tiers(key: str, body: bytes) -> str:
    tiers_in(key or tiers.KEY, body, Tiers())
    return tiers.KEY


KINDS: dict[str, Rule] = {
    "tiers": _tiers,
    "tariff": _tariff,
    thresholds.MODE_KIND: thresholds.check_mode_document,
    fraud_rules.KIND: fraud_rules.check_document,
    thresholds.KIND: thresholds.check_document,
    revoked_certificates.KIND: revoked_certificates.check_document,
}
"""The validator of each kind of configuration document. Products add theirs when they are installed."""


class DocumentChanges:
    """Describes what a new configuration document would change.

    The result says when the version takes effect, what it changes, and which changes look like mistakes. The leader
    refuses such changes unless the request confirms them. A validator checks the document's format beforehand.

    `configured` are the fraud rules from this node's configuration, which apply until a `fraud_rules` document exists.
    """

    def __init__(
        self, store: LedgerStore, tariffs: TariffsInForce, time_ns: Callable[[], int], configured: FraudRules
    ) -> None:
        self.store, self._tariffs, self.time_ns = store, tariffs, time_ns
        self._configured = configured

    def of(self, put: raft_pb2.PutDocument) -> Changes:
        """Return the document's changes. Raise ValueError if this cluster cannot accept the document yet."""
        if self.store.rules < ATOMIC_GROUPS:
            self._check_currencies_released(put)
        return DESCRIBERS.get(put.kind, DocumentChanges.of_table)(self, put)

    def _check_currencies_released(self, put: raft_pb2.PutDocument) -> None:
        named = put.key.split("/")
        if put.kind == tiers.KIND:
            named = [BY_NUMBER[one.ledger].letters for one in parse_tiers(put.body).by_number.values()]
        if new := [one for one in named if one in CURRENCIES and one not in RELEASED_CURRENCIES]:
            raise ValueError(f"currency: a node still runs an older release without {new[0]}; upgrade all nodes first")

    def begins(self, put: raft_pb2.PutDocument) -> tuple[str, str]:
        """Return the date on which the document takes effect, and the key of a later document that supersedes it.

        The date is "" if it takes effect at once, and the key is "" if nothing supersedes it.
        """
        if put.kind != TARIFF:
            return "", ""
        tariff = tariff_of(put.body, put.key)
        if _begins_ns(tariff) > self.time_ns():
            return tariff.effective.isoformat(), ""
        now = self._tariffs.with_document(tariff).in_force(tariff.ledger, self.time_ns())
        return "", f"{now.currency}/{now.effective}" if now is not None and now.version != tariff.version else ""

    def of_tariff(self, put: raft_pb2.PutDocument) -> Changes:
        tariff, now_ns = tariff_of(put.body, put.key), self.time_ns()
        with_it = self._tariffs.with_document(tariff)
        now = with_it.in_force(tariff.ledger, now_ns)
        is_of_file = now is not None and now is not tariff and not self._tariffs.is_agreed(now)
        if is_of_file and self.store.rules < RETURNS_AND_NUMBERS:
            raise ValueError(
                "effective_date: a node still runs an older release, which would have no tariff for "
                f"{tariff.currency} until {tariff.effective}; upgrade all nodes first, or load the "
                "current tariff before this one"
            )
        newer = [KIND_NAMES[kind] for kind in (*tariff.tables, *tariff.commissions) if kind > PaymentKind.BULK_PAYOUT]
        if newer and self.store.accounts_total and self.store.rules < SAFEGUARDS:
            raise ValueError(
                f"{newer[0]}: a node still runs an older release that cannot read this table; upgrade all nodes first"
            )
        if tariff.newer_field and self.store.rules < ATOMIC_GROUPS:
            raise ValueError(
                f"{tariff.newer_field}: a node still runs an older release that cannot read percentages, decimal "
                "limits or taxes; upgrade all nodes first"
            )
        first_ns = max(now_ns, _begins_ns(tariff))
        if first_ns - now_ns > _AHEAD_NS_MAX:
            line = f"effective_date: {tariff.effective} is more than two years ahead"
            changes = Changes([line], [line])
        elif with_it.in_force(tariff.ledger, first_ns) is not tariff:
            return Changes([f"no effect: a later tariff for {tariff.currency} is already in force"])
        else:
            changes = tariff_changes(self._tariffs.in_force(tariff.ledger, first_ns), tariff)
        # These warnings come first, because a refusal lists only the first few unusual changes.
        warnings = [
            f"taxes: payments will be refused until system:{handle} is an open account of kind excise_duty"
            for handle in sorted({f"{tariff.currency}/{tax.account}" for tax in tariff.taxes})
            if not usable_tax_account(self.store, self.store.account_by_handle(tariff.ledger, "system", handle))
        ]
        return Changes(warnings + changes.lines, warnings + changes.unusual)

    def of_tiers(self, put: raft_pb2.PutDocument) -> Changes:
        changes, before = Changes(), self.store.tiers
        for number, tier in parse_tiers(put.body, before).by_number.items():
            old, currency = before.by_number.get(number), BY_NUMBER[tier.ledger].letters
            old_clock = old.clock if old is not None else None
            compare_clocks(changes, f"tier {number}, utc_offset_minutes", currency, old_clock, tier.clock)
            if old is None:
                changes.add(f"tier {number}, {tier.name}: new")
                continue
            for name in _LIMITS:
                was, now = getattr(old, name), getattr(tier, name)
                if was != now:
                    change = f"{_limit(tier.ledger, was)} -> {_limit(tier.ledger, now)}"
                    changes.add(
                        f"tier {number}, {name.removesuffix('_minor')}: {change}",
                        unusual=was != usage.NO_LIMIT and jumps(was, now),
                    )
            if old.dormant_after_days != tier.dormant_after_days:
                changes.add(
                    f"tier {number}, dormant_after_days: {old.dormant_after_days or 'never'} -> "
                    f"{tier.dormant_after_days or 'never'}"
                )
        return changes

    def check_readable(self, put: raft_pb2.PutDocument, name: str, rules: int) -> None:
        """Raise ValueError if the document has this field, but not all nodes support the rules that introduced it."""
        if self.store.rules < rules and name in tomllib.loads(put.body.decode()):
            raise ValueError(
                f"{name}: a node still runs an older release that cannot read this field; upgrade all nodes first"
            )

    def of_fraud_rules(self, put: raft_pb2.PutDocument) -> Changes:
        self.check_readable(put, BY_CURRENCY, ATOMIC_GROUPS)
        stored = self.store.document(put.kind, put.key)
        before = rules_of(stored.body) if stored is not None else self._configured
        after, now_ns, changes = rules_of(put.body), self.time_ns(), Changes()
        _compare(changes, _numbers(before), _numbers(after))
        running = [one for one in before.lists if one.until_ns > now_ns]
        for one in running:
            if one not in after.lists:
                changes.add(f"{_listed(one)}: no longer listed")
        for one in after.lists:
            if one.until_ns <= now_ns:
                changes.add(f"{_listed(one)}: that date has passed, so the entry has no effect")
            elif one not in before.lists:
                changes.add(f"{_listed(one)}: new")
        if running and not after.lists:
            changes.add(f"lists: removes every entry in force ({len(running)} in all)", unusual=True)
        return changes

    def of_fraud_mode(self, put: raft_pb2.PutDocument) -> Changes:
        if thresholds.is_watching(put.body) and self.store.accounts_total and self.store.rules < RELATIONS:
            raise ValueError(
                "mode: a node still runs an older release, which would ignore watch mode; upgrade all nodes first"
            )
        return self.of_table(put)

    def of_thresholds(self, put: raft_pb2.PutDocument) -> Changes:
        for name in thresholds.LATER_FIELDS:
            self.check_readable(put, name, RELATIONS)
        self.check_readable(put, BY_CURRENCY, ATOMIC_GROUPS)
        return self.of_table(put)

    def of_certificates(self, put: raft_pb2.PutDocument) -> Changes:
        stored, now_s = self.store.document(put.kind, put.key), self.time_ns() / 1e9
        before = revoked_certificates.refused_from(stored.body, stored.timestamp_ns / 1e9) if stored is not None else {}
        after, changes = revoked_certificates.refused_from(put.body, now_s), Changes()
        for name, good_from_s in before.items():
            if after.get(name, 0.0) < good_from_s:
                changes.add(f"{name.decode()}: a revoked certificate would become valid again", unusual=True)
        refused = [name for name, good_from_s in after.items() if good_from_s > before.get(name, 0.0)]
        for name in refused:
            changes.add(f"{name.decode()}: certificates issued before {_time(after[name])} are revoked")
        if sum(name.startswith(b"spiffe://kibubu/node/") for name in refused) > 1:
            changes.add(
                "revokes more than one node at once: if the cluster loses its majority, this cannot be undone",
                unusual=True,
            )
        return changes

    def of_table(self, put: raft_pb2.PutDocument) -> Changes:
        """Compare a document with its current version as TOML tables, key by key."""
        stored, changes = self.store.document(put.kind, put.key), Changes()
        before = tomllib.loads(stored.body.decode()) if stored is not None else {}
        _compare(changes, before, tomllib.loads(put.body.decode()))
        return changes


DESCRIBERS: dict[str, Describer] = {
    TARIFF: DocumentChanges.of_tariff,
    tiers.KIND: DocumentChanges.of_tiers,
    fraud_rules.KIND: DocumentChanges.of_fraud_rules,
    thresholds.MODE_KIND: DocumentChanges.of_fraud_mode,
    thresholds.KIND: DocumentChanges.of_thresholds,
    revoked_certificates.KIND: DocumentChanges.of_certificates,
}
"""The function that describes a change, by kind of document. Products add theirs when they are installed."""


def _begins_ns(tariff: Tariff) -> int:
    return tariff.clock.start_ns(tariff.effective)


def _compare(changes: Changes, before: Mapping[str, Any], after: Mapping[str, Any]) -> None:
    for name in sorted(before.keys() | after.keys()):
        if before.get(name) != after.get(name):
            changes.add(f"{name}: {before.get(name, 'not set')} -> {after.get(name, 'not set')}")


def _numbers(rules: FraudRules) -> dict[str, int | str]:
    general = {name: getattr(rules, name) for name in fraud_rules.NUMBERS}
    return {name: "the default" if isinstance(value, DefaultAmount) else value for name, value in general.items()} | {
        f"{BY_CURRENCY}.{BY_NUMBER[ledger].letters}.{name}": minor for ledger, name, minor in rules.currencies
    }


def _listed(one: Listed) -> str:
    return f"{one.msisdn}, {one.verdict.name.lower().replace('_', '-')} until {one.last_day}"


def _time(timestamp_s: float) -> str:
    return f"{datetime.fromtimestamp(timestamp_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def _limit(ledger: int, minor: int) -> str:
    return "no limit" if minor == usage.NO_LIMIT else BY_NUMBER[ledger].plain(minor)
