"""Costs and thresholds of the fraud check as a document of the ledger (kind `fraud_thresholds`, TOML): every node has
the same, each version says who set it, and a payment's record says which version decided. Where none was ever set, the
model's card has the costs.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import lru_cache

from node.ledger.doubts import REMEMBERED_S
from node.ledger.fraud_costs import FIRST_COSTS, Costs, costs_from
from node.ledger.statuses import Answer
from node.payments.document_rules import check_only_key, parse_toml
from node.service.fraud import mode
from node.service.fraud.rules import FraudRules
from node.service.records.in_force import InForce
from node.storage.books.ledger_store import LedgerStore

KIND, KEY = "fraud_thresholds", "all"
TWO_PERSON = "two_person_above_minor"
TWO_PERSON_ABOVE_MINOR = 5_000_000
HOLD, REFUSE, ASK, AUTO = "hold", "refuse", "ask", "auto"
WORDS = {"challenge_yes": (HOLD, REFUSE), "challenge_wrong": (HOLD, REFUSE), "pin_cool_down": (ASK, HOLD, AUTO)}
SPARES, SPARES_H, SPARES_H_MAX = "challenge_spares_h", 24, REMEMBERED_S // 3_600
LATER_FIELDS = ("fraud_share", "pin_cool_down", SPARES)  # release 0.1.0 ignores a document that has one of them


@dataclass(frozen=True, slots=True)
class Thresholds:
    version: int = 0  # of the document; 0 = there is none, and the sidecar's decisions are taken as they come
    costs: Costs = field(default_factory=Costs)
    two_person_above_minor: int = TWO_PERSON_ABOVE_MINOR  # a held payment above it is decided by two analysts who agree
    challenge_yes: str = REFUSE  # what follows where the payer says that somebody told them to pay: hold or refuse
    challenge_wrong: str = HOLD  # ... and from a wrong answer: honest people forget, too
    pin_cool_down: str = AUTO  # what the cool-down after a new PIN does where the owner can be told from a thief
    challenge_spares_h: int = SPARES_H  # so long a right proof spares further questions
    is_watching: bool = False  # from a document of its own (mode.py)
    is_upgraded: bool = False  # likewise

    @property
    def asks_anybody(self) -> bool:
        return self.costs.challenge_from < 1

    def asks_in_cool_down(self, rules: FraudRules) -> bool:
        """Unless told to ask, a cool-down holds where an operator counts on that: one of their own, or from before an
        upgrade."""
        if self.pin_cool_down != AUTO:
            return self.pin_cool_down == ASK
        return self.asks_anybody and not self.is_upgraded and not rules.has_own_pin_cool_down

    def refuses(self, answer: Answer) -> bool:
        """Of an answer that is not right."""
        return (self.challenge_yes if answer is Answer.YES else self.challenge_wrong) == REFUSE

    def analysts_needed(self, amount_minor: int) -> int:
        return 2 if amount_minor > self.two_person_above_minor else 1


def thresholds_from(body: bytes, version: int = 0) -> Thresholds:
    """What a document leaves out is as by default. Raises ValueError with field and rule."""
    table = parse_toml(body)
    two_person = table.pop(TWO_PERSON, TWO_PERSON_ABOVE_MINOR)
    if isinstance(two_person, bool) or not isinstance(two_person, int) or two_person < 0:
        raise ValueError(f"{TWO_PERSON}: must be a whole number from 0, is {two_person!r}")
    words = {name: table.pop(name) for name in WORDS if name in table}
    for name, word in words.items():
        if word not in WORDS[name]:
            raise ValueError(f"{name}: must be {' or '.join(WORDS[name])}, is {word!r}")
    spares_h = table.pop(SPARES, SPARES_H)
    if type(spares_h) is not int or not 0 <= spares_h <= SPARES_H_MAX:
        raise ValueError(f"{SPARES}: must be a whole number from 0 to {SPARES_H_MAX}, is {spares_h!r}")
    return Thresholds(version, costs_from(FIRST_COSTS | table), two_person, challenge_spares_h=spares_h, **words)


def thresholds_in_force(store: LedgerStore) -> Callable[[], Thresholds]:
    thresholds = InForce(store, KIND, KEY, lambda one: thresholds_from(one.body, one.version), Thresholds())
    modes = InForce(store, mode.KIND, mode.KEY, lambda one: mode.mode_of(store, one), mode.Mode())
    return lambda: _in_mode(thresholds(), modes())


@lru_cache(maxsize=1)
def _in_mode(thresholds: Thresholds, in_force: mode.Mode) -> Thresholds:
    return replace(thresholds, is_watching=in_force.is_watching, is_upgraded=in_force.is_upgraded)


def check_document(key: str, body: bytes) -> str:
    """The rule of this kind of document: its key. Raises ValueError."""
    check_only_key(key, KEY)
    thresholds_from(body)
    return KEY
