"""Rules that stand beside the model, as a document of the ledger (kind `fraud_rules`) or, until there is one, a node's
configuration: lists that end on a day, a cool-down after a PIN was reset, a cap. Facts come in. A rule only ever makes
a decision stricter; only the allow-list makes it milder, and even that does not lift a refusal by the refuse-list.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from datetime import date, datetime
from enum import IntEnum
from typing import Any

from kibubu_client.country_clock import HOME, Clock, clock_of
from kibubu_client.phones import REGION_OF, country_of
from node.ledger.features import FIRST_PIN_NS
from node.ledger.statuses import FraudDecision
from node.payments.document_rules import check_only_key, parse_toml
from node.service.records.in_force import InForce
from node.storage.books.ledger_store import LedgerStore

KIND, KEY = "fraud_rules", "all"  # of the document
RULE_REASON_FIRST = 200  # reasons below are features; from here on they are rules
LISTED_MAX = 1_000
HOUR_NS = 3_600_000_000_000
_CLOCKS_BY_COUNTRY = {country: clock_of(currency) for currency, country in REGION_OF.items()}


class Rule(IntEnum):
    """As it stands in a payment's reasons, plus RULE_REASON_FIRST."""

    ALLOW_LIST = 0
    HOLD_LIST = 1
    REFUSE_LIST = 2
    PIN_COOL_DOWN = 3
    CAP = 4
    SIM_COOL_DOWN = 5
    UNPROVEN = 6  # an earlier question is open, or was answered wrongly


_VERDICTS = {"allow": Rule.ALLOW_LIST, "hold": Rule.HOLD_LIST, "refuse": Rule.REFUSE_LIST}
_STRICTNESS = {
    FraudDecision.ALLOW: 0, FraudDecision.ALLOW_UNSCORED: 0, FraudDecision.ALLOW_ANSWERED: 0,
    FraudDecision.CHALLENGE: 1,
    FraudDecision.HOLD: 2, FraudDecision.HOLD_UNSCORED: 2, FraudDecision.HOLD_ANSWERED: 2,
    FraudDecision.REFUSE: 3, FraudDecision.REFUSE_ANSWERED: 3,
}  # fmt: skip
_ANSWERED = (FraudDecision.HOLD_ANSWERED, FraudDecision.REFUSE_ANSWERED)


class RulesError(ValueError):
    """The message names the setting and the rule that it breaks."""


@dataclass(frozen=True, slots=True)
class Listed:
    msisdn: str  # E.164 digits without +
    verdict: Rule
    until_ns: int  # a midnight in the number's country

    @property
    def last_day(self) -> date:
        return _clock_of_phone(self.msisdn).date_of(self.until_ns - 1)


@dataclass(frozen=True, slots=True)
class FraudRules:
    pin_cool_down_h: int = 24  # MTN Uganda blocks payments for a day after a SIM swap
    pin_cool_down_from_minor: int = 1_000_000  # smaller amounts pass
    sim_cool_down_h: int = 24  # after the number's SIM was changed (an operator says when)
    sim_cool_down_from_minor: int = 100_000  # smaller amounts pass
    cap_minor: int = 0  # amounts from this are always held; 0 = no cap
    lists: tuple[Listed, ...] = ()

    @property
    def least_minor(self) -> int:
        """Below this amount only the lists have a say."""
        cool_downs = min(self.pin_cool_down_from_minor, self.sim_cool_down_from_minor)
        return min(cool_downs, self.cap_minor or cool_downs)

    @property
    def has_own_pin_cool_down(self) -> bool:
        default = (NO_LISTS.pin_cool_down_h, NO_LISTS.pin_cool_down_from_minor)
        return (self.pin_cool_down_h, self.pin_cool_down_from_minor) != default

    def may_concern(self, amounts_minor: Any, created_ns: Any, pin_set_ns: Any, sim_ns: Any, now_ns: int) -> Any:
        """Of arrays: False where nothing but a list can change the decision."""
        is_swapped = sim_ns > max(now_ns - self.sim_cool_down_h * HOUR_NS, 0)
        was_reset = (pin_set_ns > created_ns + FIRST_PIN_NS) & (pin_set_ns > now_ns - self.pin_cool_down_h * HOUR_NS)
        is_capped = (amounts_minor >= self.cap_minor) & (self.cap_minor > 0)
        return (amounts_minor >= self.least_minor) & (is_swapped | was_reset | is_capped)

    def decide(
        self, decision: FraudDecision, *, amount_minor: int, created_ns: int, pin_set_ns: int,
        listed: tuple[Listed, ...], now_ns: int, sim_swapped_ns: int = 0,
    ) -> tuple[FraudDecision, Rule | None]:  # fmt: skip
        """The final decision, and the rule that changed it. `listed`: the entries of payer and payee."""
        on = {entry.verdict for entry in listed if now_ns < entry.until_ns}
        if Rule.REFUSE_LIST in on:
            return _raised(decision, FraudDecision.REFUSE, Rule.REFUSE_LIST)
        is_swapped = sim_swapped_ns > 0 and now_ns < sim_swapped_ns + self.sim_cool_down_h * HOUR_NS
        if is_swapped and amount_minor >= self.sim_cool_down_from_minor:
            return _raised(decision, FraudDecision.REFUSE, Rule.SIM_COOL_DOWN)
        if Rule.ALLOW_LIST in on:
            is_kept = _STRICTNESS[decision] == 0 or decision in _ANSWERED  # a list does not undo what the payer said
            return (decision, None) if is_kept else (FraudDecision.ALLOW, Rule.ALLOW_LIST)
        if Rule.HOLD_LIST in on:
            return _raised(decision, FraudDecision.HOLD, Rule.HOLD_LIST)
        was_reset = pin_set_ns > created_ns + FIRST_PIN_NS and now_ns < pin_set_ns + self.pin_cool_down_h * HOUR_NS
        if was_reset and amount_minor >= self.pin_cool_down_from_minor:
            return _raised(decision, FraudDecision.HOLD, Rule.PIN_COOL_DOWN)
        if self.cap_minor and amount_minor >= self.cap_minor:
            return _raised(decision, FraudDecision.HOLD, Rule.CAP)
        return decision, None


NO_LISTS = FraudRules()


def _raised(decision: FraudDecision, to: FraudDecision, rule: Rule) -> tuple[FraudDecision, Rule | None]:
    return (to, rule) if _STRICTNESS[to] > _STRICTNESS[decision] else (decision, None)


def rules_from(table: Mapping[str, Any]) -> FraudRules:
    """Of the table fraud.rules. Raises RulesError."""
    known = {field.name for field in fields(FraudRules)}
    unknown = sorted(set(table) - known)
    if unknown:
        raise RulesError(f"fraud.rules.{unknown[0]}: unknown; there are {', '.join(sorted(known))}")
    numbers = {name: value for name, value in table.items() if name != "lists"}
    for name, value in numbers.items():
        if isinstance(value, bool) or not isinstance(value, int) or value < 0:
            raise RulesError(f"fraud.rules.{name}: must be a whole number from 0, is {value!r}")
    raw = table.get("lists", [])
    if not isinstance(raw, list) or len(raw) > LISTED_MAX:
        raise RulesError(f"fraud.rules.lists: must be a list of at most {LISTED_MAX} entries")
    return FraudRules(**numbers, lists=tuple(_listed(entry, number) for number, entry in enumerate(raw)))


def rules_of(body: bytes) -> FraudRules:
    """Of a document, TOML with what the table fraud.rules has. Raises ValueError with field and rule."""
    return rules_from(parse_toml(body))


def check_document(key: str, body: bytes) -> str:
    """The rule of this kind of document: its key. Raises ValueError."""
    check_only_key(key, KEY)
    rules_of(body)
    return KEY


def rules_in_force(store: LedgerStore, configured: FraudRules) -> InForce[FraudRules]:
    """A node's own configuration holds only until the first document."""
    return InForce(store, KIND, KEY, lambda one: rules_of(one.body), configured)


def _listed(entry: Any, number: int) -> Listed:
    at = f"fraud.rules.lists[{number}]"
    if not isinstance(entry, dict) or set(entry) != {"msisdn", "verdict", "until"}:
        raise RulesError(f"{at}: must have msisdn, verdict and until, and nothing else")
    msisdn, verdict, until = entry["msisdn"], entry["verdict"], entry["until"]
    if not isinstance(msisdn, str) or not msisdn.isdecimal():
        raise RulesError(f"{at}.msisdn: must be E.164 digits without +, is {msisdn!r}")
    if verdict not in _VERDICTS:
        raise RulesError(f"{at}.verdict: must be one of {', '.join(_VERDICTS)}, is {verdict!r}")
    if isinstance(until, datetime) or not isinstance(until, date):
        raise RulesError(f"{at}.until: must be a day such as 2027-01-31, is {until!r}")
    return Listed(msisdn, _VERDICTS[verdict], _clock_of_phone(msisdn).end_ns(until))


def _clock_of_phone(msisdn: str) -> Clock:
    return _CLOCKS_BY_COUNTRY.get(country_of(msisdn), HOME)
