"""The tireless swindler: tries sequences, keeps those that brought the most of their sort, and goes on from them."""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import combinations
from typing import NamedTuple

from tests.swindler.acts import AGENTS, CUSTOMERS, MERCHANTS, NOBODY, Act, Acts, mutated, order_acts
from tests.swindler.bookkeeping import Fault
from tests.swindler.country import Country, in_memory
from tests.swindler.gains import gain_minor, going_home
from tests.swindler.life import Life

ACTS_MAX = 40
AT_ONCE = 64  # sequences
TEXTS_EVERY = 8  # rounds: reading all SMS takes as long as playing
PAIRS_MAX = 9  # acts
FRESH_MAX = 60
GAIN_MINOR = 100  # less may be a matter of rounding
ROLES = {
    name: role
    for role, names in {"customer": CUSTOMERS, "agent": AGENTS, "merchant": MERCHANTS}.items()
    for name in names
}
Sort = tuple[str, frozenset[str]]


class Played(NamedTuple):
    acts: Acts
    ends: Acts = ()  # after them: all go home with what they have
    gain_minor: int = 0  # what all of them together have more, once everything is cash or float again
    faults: tuple[Fault, ...] = ()
    said: tuple[str, ...] = ()

    @property
    def kind(self) -> str:
        return self.faults[0].kind if self.faults else ""

    @property
    def sort(self) -> Sort:
        """Finds of one sort have one cause, most likely."""
        acts = () if self.kind == "pin" else self.acts + self.ends
        return self.kind, frozenset(part_of(act, self.kind) for act in acts)

    @property
    def is_at_home(self) -> bool:
        return bool(self.ends) or self.gain_minor < GAIN_MINOR or bool(self.faults)


@cache
def part_of(act: Act, kind: str) -> str:
    """What an act is for a find of this kind: who wins depends on who they are, not on their names."""
    roles = (ROLES.get(act.who, act.who), ROLES.get(act.whom, act.whom)) if kind == "gain" else ()
    return " ".join((act.verb, *roles))


async def play_all(country: Country, sequences: Sequence[Acts], *, read_texts: bool) -> list[Played]:
    """All at once. Those that seem to have brought something are played again up to the end: until everybody has cash
    or float for what came in."""
    first = await _played(country, [(acts, ()) for acts in sequences], read_texts=read_texts)
    again = [at for at, (played, _) in enumerate(first) if played.gain_minor >= GAIN_MINOR and not played.faults]
    results = [played for played, _ in first]
    ends = [(results[at].acts, first[at][1]) for at in again]
    for at, (played, _) in zip(again, await _played(country, ends, read_texts=read_texts), strict=True):
        if played.gain_minor >= GAIN_MINOR:
            words = f"together they have {played.gain_minor / 100:,.2f} more, and the operator has it less"
            played = played._replace(faults=(*played.faults, Fault("gain", words)))
        results[at] = played
    return results


async def _played(
    country: Country, sequences: Sequence[tuple[Acts, Acts]], *, read_texts: bool
) -> list[tuple[Played, Acts]]:
    """Each with the acts by which its people would go home."""
    if not sequences:
        return []
    casts = country.casts(len(sequences))
    if read_texts:
        country.watch(casts)
    lives = [Life(country, cast) for cast in casts]
    await asyncio.gather(*(life.play(acts + ends) for life, (acts, ends) in zip(lives, sequences, strict=True)))
    for at, words in country.untrue_texts(casts) if read_texts else ():
        lives[at].faults.append(Fault("text", words))
    return [
        (Played(acts, ends, gain_minor(life), tuple(life.faults), tuple(life.said)), going_home(life))
        for life, (acts, ends) in zip(lives, sequences, strict=True)
    ]


@dataclass
class Search:
    seed: int
    by_key: bool = False  # a search of its own, since such payments take much longer to play
    with_orders: bool = False  # likewise
    rng: random.Random = field(init=False)
    best: dict[tuple[str, ...], Played] = field(default_factory=dict)  # by what came of two acts, one after the other
    fresh: deque[Played] = field(default_factory=lambda: deque(maxlen=FRESH_MAX))  # the last that were first
    known: list[Sort] = field(default_factory=list)
    payments: int = 0
    sequences: int = 0
    rounds: int = 0

    def __post_init__(self) -> None:
        self.rng = random.Random(self.seed)

    async def finds(self, seconds: float) -> AsyncIterator[Played]:
        """Each sort of find once, in its shortest form. The seconds are those that this process works: other processes
        of a busy machine take none of them."""
        until = time.process_time() + seconds
        while time.process_time() < until:
            with in_memory() as folder:
                country = Country(folder)
                while time.process_time() < until and not country.is_old:
                    for played in await self._round(country):
                        shortest = await self._new(country, played)
                        if shortest is not None:
                            yield shortest
                        if time.process_time() >= until:
                            break
                self.payments += country.payments
                country.node.store.close()

    async def _round(self, country: Country) -> list[Played]:
        self.rounds += 1
        sequences = [self._next() for _ in range(AT_ONCE)]
        if self.by_key:
            sequences = [self._with_keys(acts) for acts in sequences]
        if self.with_orders:
            sequences = [self._with_order(acts) for acts in sequences]
        self.sequences += len(sequences)
        found = await play_all(country, sequences, read_texts=self.rounds % TEXTS_EVERY == 0)
        for played in found:
            self._keep(played)
        faulty = sorted((played for played in found if played.faults), key=lambda played: len(played.acts))
        new, old = ([one for one in faulty if bool(self._known_in(one)) == is_old] for is_old in (False, True))
        return new + old[:3]  # there may be something else in it as well

    def _next(self) -> Acts:
        if not self.best or self.rng.random() < 0.05:
            return mutated((), (), self.rng, ACTS_MAX)
        found = list(self.fresh if self.rng.random() < 0.4 else self.best.values())
        # Of a few by chance the best: what brings nothing yet is gone on with as well.
        one = max(self.rng.choices(found, k=self.rng.choice((1, 3))), key=self._worth)
        return mutated(one.acts, self.rng.choice(found).acts, self.rng, ACTS_MAX)

    def _with_keys(self, acts: Acts) -> Acts:
        """From some act on, so that payments by phone come before some."""
        if any(act.verb == "by-key" for act in acts):
            return acts
        at = self.rng.randint(0, len(acts) // 2)
        return (*acts[:at], Act("by-key", NOBODY, NOBODY, self.rng.randrange(2)), *acts[at:])

    def _with_order(self, acts: Acts) -> Acts:
        if any(act.verb == "order" for act in acts) and self.rng.random() < 0.7:
            return acts
        at = self.rng.randint(0, len(acts))
        return (*acts[:at], *order_acts(self.rng), *acts[at:])[:ACTS_MAX]

    def _keep(self, played: Played) -> None:
        before = ("", "")
        for act, said in zip(played.acts, played.said, strict=False):
            after = (part_of(act, "gain"), said)
            best = self.best.get((*before, *after))
            if best is None:
                self.fresh.append(played)
            if best is None or (self._worth(played), -len(played.acts)) > (self._worth(best), -len(best.acts)):
                self.best[*before, *after] = played
            before = after

    def _known_in(self, played: Played) -> list[frozenset[str]]:
        kind, sort = played.sort
        return [known for of_kind, known in self.known if of_kind == kind and known <= sort]

    def _worth(self, played: Played) -> float:
        """What is worth going on with: much won by little, and not by what is known."""
        parts = {part_of(act, "gain") for act in played.acts + played.ends}
        is_known = any(kind == "gain" and known <= parts for kind, known in self.known)
        return min(played.gain_minor, 0) if is_known else played.gain_minor / (1 + len(played.acts))

    async def _new(self, country: Country, played: Played) -> Played | None:
        """Its shortest form; None = a find that we have, and nothing is left of it without one of its parts."""
        for sort in self._known_in(played):
            kind, acts = played.kind, played.acts
            others = [tuple(act for act in acts if part_of(act, kind) != part) for part in sorted(sort)]
            left = await play_all(country, others, read_texts=kind == "text")
            played = next((one for one in left if one.kind == kind), Played(()))
        if not played.faults:
            return None
        shortest = await shrunk(country, played)
        if shortest.sort in self.known:
            return None
        self.known.append(shortest.sort)
        return shortest


async def shrunk(country: Country, played: Played) -> Played:
    """The shortest sequence that has a fault of the same kind: without each half, quarter, and so on, all at once."""
    kind, size = played.kind, max(len(played.acts) // 2, 1)
    while size:
        found = await play_all(country, list(_shorter(played.acts, size)), read_texts=kind == "text")
        better = min((one for one in found if one.kind == kind), key=lambda one: len(one.acts), default=None)
        if better is not None:
            played = better
            size = min(size, max(len(played.acts) // 2, 1))
        else:
            size //= 2
    return played


def _shorter(acts: Acts, size: int) -> Iterator[Acts]:
    for at in range(0, len(acts), size):
        yield acts[:at] + acts[at + size :]
    if size == 1 and len(acts) <= PAIRS_MAX:  # some acts are needed only by each other
        for one, other in combinations(range(len(acts)), 2):
            yield tuple(act for at, act in enumerate(acts) if at not in (one, other))
