"""Parses the settings that turn scores into decisions: `fraud_thresholds` (costs and thresholds) and `fraud_mode`.

The thresholds are a TOML document in the ledger, so all nodes share it. Each version records its author, and each
payment records the version that decided it. Until the document exists, the model card's costs apply.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, dataclass, field, replace
from functools import lru_cache
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from node.ledger.columns import Column
from node.ledger.fraud_costs import FIRST_COSTS, Costs, costs_from
from node.ledger.fraud_stops import REMEMBERED_S
from node.ledger.history import Document, Int64s
from node.ledger.statuses import Answer, FraudDecision
from node.payments.document_rules import check_only_key, parse_toml
from node.service.fraud.rules import (
    BY_CURRENCY,
    CurrencyAmounts,
    DefaultAmount,
    FraudRules,
    amount_in,
    currency_amounts,
)
from node.service.records.in_force import InForce
from node.storage.books.ledger_store import LedgerStore

MODE_KIND, MODE_KEY = "fraud_mode", "all"
WATCH_MODE = b'mode = "watch"\n'
KIND, KEY = "fraud_thresholds", "all"
TWO_PERSON = "two_person_above_minor"
TWO_PERSON_ABOVE_MINOR = DefaultAmount(5_000_000)
_COST_AMOUNTS = ("wrong_hold_minor", "wrong_refusal_minor", "challenge_friction_minor")
HOLD, REFUSE, ASK, AUTO = "hold", "refuse", "ask", "auto"
WORDS = {"challenge_yes": (HOLD, REFUSE), "challenge_wrong": (HOLD, REFUSE), "pin_cool_down": (ASK, HOLD, AUTO)}
SPARES, SPARES_H, SPARES_H_MAX = "challenge_spares_h", 24, REMEMBERED_S // 3_600
LATER_FIELDS = ("fraud_share", "pin_cool_down", SPARES)  # release 0.1.0 ignores a document that has one of them


class Mode(NamedTuple):
    """The `fraud_mode` setting, which says whether the fraud model decides payments or only observes them.

    A new cluster starts in watch (shadow) mode. Without the setting, as in a cluster that an earlier release created,
    the model decides.
    """

    is_watching: bool = False
    is_upgraded: bool = True  # true if the ledger had accounts before the mode was first set


def mode_of(store: LedgerStore, document: Document) -> Mode:
    """Return the mode that a `fraud_mode` document sets. Raise ValueError if the document is invalid."""
    (first,) = store.document_versions(MODE_KIND, MODE_KEY, before_version=2)
    is_upgraded = store.accounts_total > 0 and int(store.columns[1, Column.CREATED_NS]) < first.timestamp_ns
    return Mode(is_watching(document.body), is_upgraded)


def is_watching(body: bytes) -> bool:
    """Return whether a `fraud_mode` document selects watch mode. Raise ValueError if it is invalid."""
    table = parse_toml(body)
    if table not in ({"mode": "watch"}, {"mode": "decide"}):
        raise ValueError("mode: must be watch or decide, and must be the only field")
    return bool(table["mode"] == "watch")


def check_mode_document(key: str, body: bytes) -> str:
    """Validate a `fraud_mode` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, MODE_KEY)
    is_watching(body)
    return MODE_KEY


@dataclass(frozen=True, slots=True)
class Thresholds:
    """The fraud check's current costs, thresholds and mode."""

    version: int = 0  # 0 if there is no document; the sidecar then decides with the model card's costs
    costs: Costs = field(default_factory=Costs)
    two_person_above_minor: int = TWO_PERSON_ABOVE_MINOR  # Two analysts must agree on a held payment above this amount.
    challenge_yes: str = REFUSE  # hold or refuse, if the payer says that somebody told them to pay
    challenge_wrong: str = HOLD  # hold or refuse, after a wrong answer; honest customers also forget
    # Whether the cool-down after a PIN reset challenges or holds a payment, in cases where a challenge can distinguish
    # the owner from a thief.
    pin_cool_down: str = AUTO
    challenge_spares_h: int = SPARES_H  # for how long a correct answer exempts the payer from further challenges
    is_watching: bool = False  # from the `fraud_mode` setting
    is_upgraded: bool = False  # also from the `fraud_mode` setting
    currencies: CurrencyAmounts = ()

    @property
    def asks_anybody(self) -> bool:
        return self.costs.challenge_from < 1

    def asks_in_cool_down(self, rules: FraudRules) -> bool:
        """Return whether a payment in the PIN cool-down gets a step-up challenge instead of being held.

        With `auto`, payments are held wherever the operator may rely on that: if the operator configured their own
        cool-down, or if the cluster was upgraded from an earlier release.
        """
        if self.pin_cool_down != AUTO:
            return self.pin_cool_down == ASK
        return self.asks_anybody and not self.is_upgraded and not rules.has_own_pin_cool_down

    def refuses(self, answer: Answer) -> bool:
        """Return whether this failed answer to a challenge refuses the payment, rather than holding it."""
        return (self.challenge_yes if answer is Answer.YES else self.challenge_wrong) == REFUSE

    def costs_in(self, ledger: int) -> dict[str, float]:
        """Return the fields of `costs`, with the amounts in a ledger's currency."""
        costs = {name: getattr(self.costs, name) for name in Costs.__dataclass_fields__}
        return costs | {name: amount_in(ledger, name, costs[name], self.currencies) for name in _COST_AMOUNTS}

    def one_analyst_max_minor(self, ledger: int) -> int:
        return amount_in(ledger, TWO_PERSON, self.two_person_above_minor, self.currencies)


def thresholds_from(body: bytes, version: int = 0) -> Thresholds:
    """Parse a `fraud_thresholds` document, with defaults for omitted fields. Raise ValueError if it is invalid."""
    table = parse_toml(body)
    two_person = table.pop(TWO_PERSON, TWO_PERSON_ABOVE_MINOR)
    if isinstance(two_person, bool) or not isinstance(two_person, int) or two_person < 0:
        raise ValueError(f"{TWO_PERSON}: must be a whole number of 0 or more, not {two_person!r}")
    words = {name: table.pop(name) for name in WORDS if name in table}
    for name, word in words.items():
        if word not in WORDS[name]:
            raise ValueError(f"{name}: must be {' or '.join(WORDS[name])}, not {word!r}")
    spares_h = table.pop(SPARES, SPARES_H)
    if type(spares_h) is not int or not 0 <= spares_h <= SPARES_H_MAX:
        raise ValueError(f"{SPARES}: must be a whole number from 0 to {SPARES_H_MAX}, not {spares_h!r}")
    # A document without the table may come from release 0.1.0, and keeps the defaults of that release.
    defaults = asdict(Costs()) | ({} if BY_CURRENCY in table else FIRST_COSTS)
    defaults |= {name: DefaultAmount(defaults[name]) for name in _COST_AMOUNTS}
    currencies = currency_amounts(table.pop(BY_CURRENCY, {}), (TWO_PERSON, *_COST_AMOUNTS))
    costs = costs_from(defaults | table)
    return Thresholds(version, costs, two_person, challenge_spares_h=spares_h, currencies=currencies, **words)


def thresholds_in_force(store: LedgerStore) -> Callable[[], Thresholds]:
    thresholds = InForce(store, KIND, KEY, lambda one: thresholds_from(one.body, one.version), Thresholds())
    modes = InForce(store, MODE_KIND, MODE_KEY, lambda one: mode_of(store, one), Mode())
    return lambda: _in_mode(thresholds(), modes())


@lru_cache(maxsize=1)
def _in_mode(thresholds: Thresholds, in_force: Mode) -> Thresholds:
    return replace(thresholds, is_watching=in_force.is_watching, is_upgraded=in_force.is_upgraded)


def check_document(key: str, body: bytes) -> str:
    """Validate a `fraud_thresholds` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, KEY)
    thresholds_from(body)
    return KEY


def decision_without_score(amount_minor: int, allow_max_minor: int) -> FraudDecision:
    """Decide a payment that the sidecar did not score in time: allow a small amount, and hold a larger one."""
    return FraudDecision.ALLOW_UNSCORED if amount_minor <= allow_max_minor else FraudDecision.HOLD_UNSCORED


def decisions_without_score(amounts_minor: Int64s, allow_max_minor: Int64s) -> npt.NDArray[np.uint8]:
    """Return `decision_without_score` for each amount in an array."""
    allow, hold = int(FraudDecision.ALLOW_UNSCORED), int(FraudDecision.HOLD_UNSCORED)
    return np.where(amounts_minor <= allow_max_minor, allow, hold).astype(np.uint8)
