"""Applies the operator's fraud rules, which supplement the model, and gives their amounts a value in each currency.

The rules are lists of phone numbers with expiry dates, cool-downs after a PIN reset or SIM swap, and an amount cap.
They come from the `fraud_rules` setting or, until that exists, from the node's configuration file. Rules only make a
decision stricter. The allow-list is the exception, but it overrides neither the refuse-list nor the SIM swap cool-down.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, datetime
from enum import IntEnum
from typing import Any

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES, currency_of_ledger
from kibubu_client.default_amounts import minor_like
from kibubu_client.operator import CURRENCY_RULE
from kibubu_client.phones import currency_of_phone
from node.ledger.features import FIRST_PIN_NS, HOUR_NS
from node.ledger.fraud_costs import COST_MAX
from node.ledger.statuses import FraudDecision
from node.payments.document_rules import check_only_key, parse_toml
from node.service.records.in_force import InForce
from node.storage.books.ledger_store import LedgerStore

BY_CURRENCY = "currencies"
CurrencyAmounts = tuple[tuple[int, str, int], ...]  # the ledger, name and value of each amount
KIND, KEY = "fraud_rules", "all"
RULE_REASON_FIRST = 200  # Reason codes below this are model features; the others are rules.
LISTED_MAX = 1_000
_AMOUNTS, _UNSCORED = ("pin_cool_down_from_minor", "sim_cool_down_from_minor", "cap_minor"), "unscored_allow_max_minor"
NUMBERS = ("pin_cool_down_h", "sim_cool_down_h", *_AMOUNTS)


class DefaultAmount(int):
    """An amount in minor units of KES that the operator has not set."""


def amount_in[Minor: (int, float)](ledger: int, name: str, general: Minor, amounts: CurrencyAmounts) -> Minor:
    """Return a named amount in a ledger's currency. `general` is its value at the top of the setting.

    An amount in the table `currencies.GHS` applies to that currency. An amount at the top of a setting applies to every
    other currency, in that currency's own minor units. An amount that is not set is a default, which is scaled.
    """
    for its_ledger, its_name, minor in amounts:
        if (its_ledger, its_name) == (ledger, name):
            return minor
    return minor_like(general, currency_of_ledger(ledger)) if isinstance(general, DefaultAmount) else general


def currency_amounts(tables: Any, names: Sequence[str]) -> CurrencyAmounts:
    """Parse the table `currencies`. Raise ValueError, naming the field and the rule, if it is invalid."""
    if not isinstance(tables, dict) or not all(isinstance(table, dict) for table in tables.values()):
        raise ValueError(f"{BY_CURRENCY}: must have a table for each currency, such as [{BY_CURRENCY}.GHS]")
    found = []
    for letters, table in tables.items():
        if letters not in CURRENCIES:
            raise ValueError(f"{BY_CURRENCY}.{letters[:40]}: must be {CURRENCY_RULE}")
        for name, minor in table.items():
            field = f"{BY_CURRENCY}.{letters}.{name[:40]}"
            if name not in names:
                raise ValueError(f"{field}: unknown setting; must be one of {', '.join(names)}")
            if type(minor) is not int or not 0 <= minor <= COST_MAX:
                raise ValueError(f"{field}: must be a whole number from 0 to {COST_MAX:,}, not {str(minor)[:40]!r}")
            found.append((CURRENCIES[letters].number, name, minor))
    return tuple(found)


class Rule(IntEnum):
    """A fraud rule. A payment's reason code for the rule is this value plus `RULE_REASON_FIRST`."""

    ALLOW_LIST = 0
    HOLD_LIST = 1
    REFUSE_LIST = 2
    PIN_COOL_DOWN = 3
    CAP = 4
    SIM_COOL_DOWN = 5
    UNPROVEN = 6  # an earlier step-up challenge is unanswered or was answered wrongly
    KNOWN_DESTINATION = 7  # the model was overruled, because it cannot see who is paid behind a partner
    COOLING_OFF = 8
    SCAM_WARNING = 9
    REPORTED_PAYEE = 10


WHILE_COOLING = RULE_REASON_FIRST + Rule.COOLING_OFF  # the second reason of every payment made during cooling-off
_VERDICTS = {"allow": Rule.ALLOW_LIST, "hold": Rule.HOLD_LIST, "refuse": Rule.REFUSE_LIST}
_STRICTNESS = {
    FraudDecision.ALLOW: 0, FraudDecision.ALLOW_UNSCORED: 0, FraudDecision.ALLOW_ANSWERED: 0,
    FraudDecision.CHALLENGE: 1,
    FraudDecision.HOLD: 2, FraudDecision.HOLD_UNSCORED: 2, FraudDecision.HOLD_ANSWERED: 2,
    FraudDecision.REFUSE: 3, FraudDecision.REFUSE_ANSWERED: 3,
}  # fmt: skip
_ANSWERED = (FraudDecision.HOLD_ANSWERED, FraudDecision.REFUSE_ANSWERED)


class RulesError(ValueError):
    """The fraud rules are invalid. The message names the setting and the requirement that it violates."""


@dataclass(frozen=True, slots=True)
class Listed:
    """One phone number on the allow-list, the hold-list or the refuse-list."""

    msisdn: str  # E.164 digits without +
    verdict: Rule
    until_ns: int  # midnight in the phone number's country

    @property
    def last_day(self) -> date:
        return clock_of(currency_of_phone(self.msisdn)).date_of(self.until_ns - 1)


@dataclass(frozen=True, slots=True)
class FraudRules:
    """The operator's cool-downs, amount cap and lists of phone numbers. Call `of` before comparing amounts."""

    pin_cool_down_h: int = 24  # MTN Uganda similarly blocks payments for a day after a SIM swap.
    pin_cool_down_from_minor: int = DefaultAmount(1_000_000)  # smaller amounts are exempt
    sim_cool_down_h: int = 24  # counted from the SIM swap that an operator has recorded
    sim_cool_down_from_minor: int = DefaultAmount(100_000)  # smaller amounts are exempt
    cap_minor: int = 0  # payments of at least this amount are held; 0 disables the cap
    lists: tuple[Listed, ...] = ()
    # Nodes of different releases compare digests of the repr.
    currencies: CurrencyAmounts = field(default=(), repr=False)
    _by_ledger: dict[int, FraudRules] = field(default_factory=dict, init=False, repr=False, compare=False)

    def of(self, ledger: int) -> FraudRules:
        """Return the rules with their amounts in a ledger's currency."""
        if ledger not in self._by_ledger:
            amounts = {name: amount_in(ledger, name, getattr(self, name), self.currencies) for name in _AMOUNTS}
            self._by_ledger[ledger] = replace(self, **amounts)
        return self._by_ledger[ledger]

    def unscored_allow_max_minor(self, ledger: int, configured_minor: int) -> int:
        """Return the largest amount that passes without a score. `configured_minor` is from the node's file."""
        return amount_in(ledger, _UNSCORED, configured_minor, self.currencies)

    @property
    def least_minor(self) -> int:
        """The smallest amount to which a cool-down or the cap applies. Below it, only the lists apply."""
        cool_downs = min(self.pin_cool_down_from_minor, self.sim_cool_down_from_minor)
        return min(cool_downs, self.cap_minor or cool_downs)

    @property
    def has_own_pin_cool_down(self) -> bool:
        default = (NO_LISTS.pin_cool_down_h, NO_LISTS.pin_cool_down_from_minor)
        return (self.pin_cool_down_h, self.pin_cool_down_from_minor) != default

    def restricted_numbers(self) -> dict[str, list[Listed]]:
        """Return the entries of the hold-list and the refuse-list by phone number.

        They also apply to a destination without an account here. The allow-list does not, because it vouches for an
        account, and the same number at another provider may have another holder.
        """
        found: dict[str, list[Listed]] = {}
        for entry in self.lists:
            if entry.verdict is not Rule.ALLOW_LIST:
                found.setdefault(entry.msisdn, []).append(entry)
        return found

    def may_concern(self, amounts_minor: Any, created_ns: Any, pin_set_ns: Any, sim_ns: Any, now_ns: int) -> Any:
        """Return a mask of the payments that a cool-down or the cap may affect. The arguments are arrays."""
        is_swapped = sim_ns > max(now_ns - self.sim_cool_down_h * HOUR_NS, 0)
        was_reset = (pin_set_ns > created_ns + FIRST_PIN_NS) & (pin_set_ns > now_ns - self.pin_cool_down_h * HOUR_NS)
        is_capped = (amounts_minor >= self.cap_minor) & (self.cap_minor > 0)
        return (amounts_minor >= self.least_minor) & (is_swapped | was_reset | is_capped)

    def decide(
        self, decision: FraudDecision, *, amount_minor: int, created_ns: int, pin_set_ns: int,
        listed: tuple[Listed, ...], now_ns: int, sim_swapped_ns: int = 0,
    ) -> tuple[FraudDecision, Rule | None]:  # fmt: skip
        """Apply the rules to the model's decision. Return the final decision and the rule that changed it, if any.

        `listed` contains the list entries of the payer and the payee.
        """
        on = {entry.verdict for entry in listed if now_ns < entry.until_ns}
        if Rule.REFUSE_LIST in on:
            return _raised(decision, FraudDecision.REFUSE, Rule.REFUSE_LIST)
        is_swapped = sim_swapped_ns > 0 and now_ns < sim_swapped_ns + self.sim_cool_down_h * HOUR_NS
        if is_swapped and amount_minor >= self.sim_cool_down_from_minor:
            return _raised(decision, FraudDecision.REFUSE, Rule.SIM_COOL_DOWN)
        if Rule.ALLOW_LIST in on:
            # The allow-list does not override a decision that resulted from the payer's answer to a challenge.
            is_kept = _STRICTNESS[decision] == 0 or decision in _ANSWERED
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
    """Parse the table `fraud.rules`. Raise RulesError if it is invalid."""
    known = {*NUMBERS, "lists", BY_CURRENCY}
    if unknown := sorted(set(table) - known):
        raise RulesError(f"fraud.rules.{unknown[0]}: unknown setting; must be one of {', '.join(sorted(known))}")
    numbers = {name: value for name, value in table.items() if name in NUMBERS}
    for name, value in numbers.items():
        if isinstance(value, bool) or not isinstance(value, int) or value < 0:
            raise RulesError(f"fraud.rules.{name}: must be a whole number of 0 or more, not {value!r}")
    raw = table.get("lists", [])
    if not isinstance(raw, list) or len(raw) > LISTED_MAX:
        raise RulesError(f"fraud.rules.lists: must be a list of at most {LISTED_MAX} entries")
    try:
        currencies = currency_amounts(table.get(BY_CURRENCY, {}), (*_AMOUNTS, _UNSCORED))
    except ValueError as error:
        raise RulesError(f"fraud.rules.{error}") from error
    lists = tuple(_listed(entry, number) for number, entry in enumerate(raw))
    return FraudRules(**numbers, lists=lists, currencies=currencies)


def rules_of(body: bytes) -> FraudRules:
    """Parse a `fraud_rules` document, which has the fields of the table `fraud.rules`. Raise ValueError if invalid."""
    return rules_from(parse_toml(body))


def check_document(key: str, body: bytes) -> str:
    """Validate a `fraud_rules` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, KEY)
    rules_of(body)
    return KEY


def rules_in_force(store: LedgerStore, configured: FraudRules) -> InForce[FraudRules]:
    """Return a getter for the current fraud rules. `configured` applies only until a `fraud_rules` document exists."""
    return InForce(store, KIND, KEY, lambda one: rules_of(one.body), configured)


def _listed(entry: Any, number: int) -> Listed:
    at = f"fraud.rules.lists[{number}]"
    if not isinstance(entry, dict) or set(entry) != {"msisdn", "verdict", "until"}:
        raise RulesError(f"{at}: must have msisdn, verdict and until, and nothing else")
    msisdn, verdict, until = entry["msisdn"], entry["verdict"], entry["until"]
    if not isinstance(msisdn, str) or not msisdn.isdecimal():
        raise RulesError(f"{at}.msisdn: must be E.164 digits without +, not {msisdn!r}")
    if verdict not in _VERDICTS:
        raise RulesError(f"{at}.verdict: must be one of {', '.join(_VERDICTS)}, not {verdict!r}")
    if isinstance(until, datetime) or not isinstance(until, date):
        raise RulesError(f"{at}.until: must be a date such as 2027-01-31, not {until!r}")
    return Listed(msisdn, _VERDICTS[verdict], clock_of(currency_of_phone(msisdn)).end_ns(until))
