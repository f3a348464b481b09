"""What people may do to each other, written as they would say it: `deposit agent1 anna 5000`. A sequence of such lines
is all that a story is, so it can be mutated, cut and typed by hand."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import NamedTuple

CUSTOMERS = ("anna", "ben", "caro")
AGENTS = ("agent1", "agent2")
SHOP, BUSINESS, ABROAD = "shop", "business", "nakato"
STRANGERS = ("dan", "eva")  # phones without an account
MERCHANTS = (SHOP, BUSINESS)
AT_HOME = (*CUSTOMERS, *AGENTS, *MERCHANTS)
EVERYBODY = (*AT_HOME, ABROAD)
NOBODY = "-"

# On both sides of the borders of fees, commissions and limits.
SHILLINGS = (
    1, 10, 49, 50, 100, 101, 500, 510, 511, 1_000, 1_010, 1_500, 2_500, 3_500, 5_000, 7_500, 10_000, 15_000, 20_000,
    20_021, 35_000, 50_000, 50_021, 100_000, 150_000, 199_999, 200_000, 200_050, 250_000, 300_000,
)  # fmt: skip
# A minute to a month, and never to the second as long as something is reserved for.
SECONDS = (61, 3_607, 43_211, 86_413, 259_219, 691_223, 2_678_429)


class Verb(NamedTuple):
    """Who does it to whom; `numbers`: what the last word may be: shillings, seconds, or how many such things ago."""

    who: Sequence[str]
    whom: Sequence[str]
    numbers: Sequence[int]
    weight: int = 2


_EARLIER = (0, 0, 0, 0, 1, 2)
_NONE, _ZERO = (NOBODY,), (0,)
VERBS = {
    "send": Verb(AT_HOME, (*AT_HOME,), SHILLINGS, 6),
    "deposit": Verb(AGENTS, AT_HOME, SHILLINGS, 6),
    "withdraw": Verb((*CUSTOMERS, *MERCHANTS), AGENTS, SHILLINGS, 6),
    "float": Verb(AGENTS, AGENTS, SHILLINGS),
    "till": Verb(CUSTOMERS, (SHOP,), SHILLINGS, 3),
    "bill": Verb(CUSTOMERS, (BUSINESS,), SHILLINGS, 3),
    "airtime": Verb(CUSTOMERS, _NONE, SHILLINGS, 1),
    "save": Verb(CUSTOMERS, _NONE, SHILLINGS, 1),
    "unsave": Verb(CUSTOMERS, _NONE, SHILLINGS, 1),
    "payout": Verb(MERCHANTS, AT_HOME, SHILLINGS),
    "salary": Verb((BUSINESS,), AT_HOME, SHILLINGS, 1),
    "voucher": Verb(CUSTOMERS, STRANGERS, SHILLINGS, 3),
    "redeem": Verb(AGENTS, _NONE, _EARLIER, 3),  # a voucher
    "register": Verb(STRANGERS, _NONE, _ZERO, 1),
    "remit": Verb((*CUSTOMERS, ABROAD), (*CUSTOMERS, ABROAD), SHILLINGS),
    "request": Verb(MERCHANTS, CUSTOMERS, SHILLINGS, 1),
    "accept": Verb(CUSTOMERS, _NONE, _ZERO, 1),  # the newest request
    "ask-back": Verb(EVERYBODY, _NONE, _EARLIER),  # the own payment
    "agree": Verb(EVERYBODY, _NONE, _EARLIER),  # to what was asked back
    "give-back": Verb(EVERYBODY, _NONE, _EARLIER, 3),  # what one was paid
    "give-part": Verb(EVERYBODY, _NONE, _EARLIER),  # half of it
    "propose": Verb(("staff",), _NONE, _EARLIER, 1),  # to take a payment back
    "propose-fee": Verb(("staff",), _NONE, _EARLIER, 1),  # with the fee
    "approve": Verb(("staff",), _NONE, _EARLIER, 1),
    "reject": Verb(("staff",), _NONE, _EARLIER, 1),
    "suspect": Verb(("staff",), _NONE, _ZERO),  # the fraud check wants the next payment held
    "release": Verb(("staff",), _NONE, _EARLIER),
    "refuse": Verb(("staff",), _NONE, _EARLIER, 1),
    "freeze": Verb(("staff",), AT_HOME, _ZERO, 1),
    "thaw": Verb(("staff",), AT_HOME, _ZERO, 1),
    "again": Verb(EVERYBODY, _NONE, _EARLIER, 1),  # the same payment under the same id
    "peek": Verb(EVERYBODY, _NONE, _EARLIER, 1),  # the same with another PIN
    "charge": Verb((BUSINESS,), _NONE, (0, 1, 2), 1),  # who bears the charge of its bills: shared, customer, business
    "by-key": Verb(_NONE, _NONE, (0, 1), 0),  # from now on businesses order all that they can: by mandate, by code
    "wait": Verb(_NONE, _NONE, SECONDS, 3),
    # Only the search for standing orders makes these moves.
    "order": Verb(CUSTOMERS, AT_HOME, SHILLINGS, 0),  # a daily standing order for the next three days
    **dict.fromkeys(("pause", "resume", "cancel"), Verb(CUSTOMERS, _NONE, _EARLIER, 0)),
}
KEY_OF_PAYER, KEY_OF_PAYEE = ("deposit", "float", "payout"), ("withdraw", "till", "bill")
_GIVEN = (
    ("give-back", "payee"), ("give-part", "payee"), ("propose", ""), ("propose-fee", ""), ("peek", "payer"),
    ("release", ""), ("release", ""),
)  # fmt: skip
NEXT: dict[str, Sequence[tuple[str, str]]] = {  # verb, and who of the act before does it; "" = anybody
    **dict.fromkeys(("till", "bill", "deposit", "withdraw", "salary", "payout", "float"), _GIVEN),
    "send": (*_GIVEN, ("ask-back", "payer"), ("ask-back", "payer")),
    "voucher": (("redeem", ""), ("redeem", ""), ("register", "payee"), ("ask-back", "payer"), ("freeze", "")),
    "ask-back": (("agree", ""), ("approve", ""), ("reject", "")),
    "propose": (("agree", ""), ("approve", ""), ("reject", "")),
    "propose-fee": (("agree", ""), ("approve", "")),
    "suspect": tuple((verb, "") for verb in ("send", "till", "bill", "withdraw", "airtime", "payout")),
    "request": (("accept", "payee"),),
    "freeze": (("redeem", ""), ("register", ""), ("give-back", ""), ("agree", "")),
}
_NAMES, _WEIGHTS = tuple(VERBS), tuple(verb.weight for verb in VERBS.values())


class Act(NamedTuple):
    verb: str
    who: str
    whom: str
    number: int

    def __str__(self) -> str:
        return f"{self.verb} {self.who} {self.whom} {self.number}"


Acts = tuple[Act, ...]


def parse(text: str) -> Acts:
    """Acts with semicolons between them."""
    acts = []
    for line in filter(None, map(str.strip, text.split(";"))):
        verb, who, whom, number = line.split()
        if verb not in VERBS:
            raise ValueError(f"{line!r}: there are {', '.join(VERBS)}")
        acts.append(Act(verb, who, whom, int(number)))
    return tuple(acts)


def text_of(acts: Sequence[Act]) -> str:
    return "; ".join(map(str, acts))


def any_act(rng: random.Random) -> Act:
    (name,) = rng.choices(_NAMES, _WEIGHTS)
    return _act(name, rng)


def _act(name: str, rng: random.Random) -> Act:
    verb = VERBS[name]
    return Act(name, rng.choice(verb.who), rng.choice(verb.whom), rng.choice(verb.numbers))


def some_acts(rng: random.Random) -> list[Act]:
    """One, and often what people do next."""
    acts = [any_act(rng)]
    while rng.random() < 0.6:
        after = _passed_on(acts[-1], rng) if rng.random() < 0.5 else _answer(acts[-1], rng)
        if after is None:
            break
        acts.append(after)
    return acts


def order_acts(rng: random.Random) -> list[Act]:
    """Return a standing order, and some of what may happen to it or to its instalments."""
    acts = [order := _act("order", rng)]
    for verb in rng.choices(("pause", "resume", "cancel", "wait", "wait", "wait", "ask-back", "freeze"), k=4):
        act = _act(verb, rng)
        acts.append(act._replace(who=order.who) if order.who in VERBS[verb].who else act)
    return acts


def _passed_on(before: Act, rng: random.Random) -> Act | None:
    """Whoever was paid pays the same again, and often whom it came from."""
    verbs = [name for name in VERBS if before.whom in VERBS[name].who and VERBS[name].numbers is SHILLINGS]
    if not verbs or VERBS[before.verb].numbers is not SHILLINGS:
        return None
    (name,) = rng.choices(verbs, [VERBS[verb].weight for verb in verbs])
    after = _act(name, rng)._replace(who=before.whom, number=before.number)
    return after._replace(whom=before.who) if before.who in VERBS[after.verb].whom and rng.random() < 0.7 else after


def _answer(before: Act, rng: random.Random) -> Act | None:
    answers = NEXT.get(before.verb)
    if answers is None:
        return None
    name, who = rng.choice(answers)
    after, named = _act(name, rng), {"payer": before.who, "payee": before.whom}.get(who, "")
    return after._replace(who=named) if named in VERBS[name].who else after


def mutated(acts: Acts, other: Acts, rng: random.Random, acts_max: int) -> Acts:
    """One to three changes: something more, less or different, a cycle once more, or a piece of another sequence."""
    new = list(acts)
    for _ in range(rng.choice((1, 1, 2, 3))):
        at = rng.randrange(len(new) + 1)
        change = rng.randrange(8)
        if change <= 2 or not new:
            new[at:at] = some_acts(rng)
        elif change == 3:
            del new[at - 1]
        elif change == 4:
            new[at - 1] = _varied(new[at - 1], rng)
        elif change <= 6:  # a cycle
            first = rng.randrange(len(new))
            new[at:at] = new[first : first + rng.randint(1, 4)] * rng.choice((1, 1, 2, 4))
        elif other:
            first = rng.randrange(len(other))
            new[at:at] = other[first : first + rng.randint(1, 5)]
    return tuple(new[:acts_max])


def _varied(act: Act, rng: random.Random) -> Act:
    verb, part = VERBS[act.verb], rng.randrange(3)
    if part == 0:
        return act._replace(who=rng.choice(verb.who))
    if part == 1:
        return act._replace(whom=rng.choice(verb.whom))
    return act._replace(number=rng.choice(verb.numbers))
