"""PaySim-format files of any size, whose fraud follows honest behaviour in one stated way each; made in arrays, so that
gigabytes take minutes. `make` also gives what only the maker knows of each row: a model that is told it shows how much
there is to be learned.

    python -m tests.fraud.paysim.worlds drain 20000 30 1 out.csv
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import polars as pl
from numba import njit

HOURS = np.array([3.3, 1.2, 0.3, 0.1, 0.1, 0.1, 0.1, 0.4, 1, 1.4, 1.2, 1.6, 2.5, 3.6, 4.4, 4.4, 6.1, 7, 10.6, 12.9,
                  12.9, 10.2, 8.5, 6.5])  # fmt: skip
HOURS /= HOURS.sum()
CASH_IN, CASH_OUT, DEBIT, PAYMENT, TRANSFER = range(1, 6)
TYPE_NAMES = np.array(["", "CASH_IN", "CASH_OUT", "DEBIT", "PAYMENT", "TRANSFER"])
AGENTS, SHOPS = 0.01, 0.02  # of the customers
Numbers = npt.NDArray[Any]


@dataclass
class World:
    kind: str
    customers: int
    days: int
    rng: np.random.Generator
    typical: Numbers = field(init=False)
    shift: Numbers = field(init=False)  # of a customer's day against the others'
    friends: Numbers = field(init=False)
    parts: list[dict[str, Numbers]] = field(default_factory=list)

    def __post_init__(self) -> None:
        rng = self.rng
        self.typical = np.exp(rng.normal(9.5, 1.0, self.customers))
        self.shift = rng.integers(-5, 6, self.customers)
        self.friends = rng.integers(0, self.customers, (self.customers, 6))

    @property
    def agents(self) -> int:
        return max(20, int(self.customers * AGENTS))

    @property
    def shops(self) -> int:
        return max(50, int(self.customers * SHOPS))

    def agent(self, count: int) -> Numbers:
        return self.customers + self.rng.integers(0, self.agents, count)

    def shop(self, count: int) -> Numbers:
        return self.customers + self.agents + self.rng.integers(0, self.shops, count)

    def steps(self, who: Numbers) -> Numbers:
        hours = (self.rng.choice(24, len(who), p=HOURS) + self.shift[who]) % 24
        return self.rng.integers(0, self.days, len(who)) * 24 + hours

    def add(self, step: Numbers, kind: Numbers | int, who: Numbers, whom: Numbers, amount: Numbers | float,
            share: Numbers | float = 0.0, fraud: int = 0, secret: Numbers | int = 0) -> None:  # fmt: skip
        """Amounts are major units; a share above 0 is of the payer's balance instead."""
        count = len(step)
        values = {"step": step, "kind": kind, "who": who, "whom": whom, "amount": amount, "share": share,
                  "fraud": fraud, "secret": secret, "draw": self.rng.random(count)}  # fmt: skip
        part = {name: np.broadcast_to(value, count) for name, value in values.items()}
        good = (part["step"] >= 0) & (part["step"] < self.days * 24) & (part["who"] != part["whom"])
        self.parts.append({name: value[good] for name, value in part.items()})


def _live(world: World, rows_a_day: float) -> None:
    rng = world.rng
    habits = rng.poisson(rows_a_day * world.days * rng.lognormal(-0.2, 0.6, world.customers))
    who = np.repeat(np.arange(world.customers), habits)
    count = len(who)
    step, what = world.steps(who), rng.random(count)
    amount = world.typical[who] * rng.lognormal(0, 0.7, count)
    amount = np.where(rng.random(count) < 0.3, np.maximum(100, np.round(amount, -2)), amount)
    friend = world.friends[who, rng.integers(0, 6, count)]
    friend = np.where(rng.random(count) < 0.2, rng.integers(0, world.customers, count), friend)
    for kind, begin, end, whom, factor in (
        (PAYMENT, 0.0, 0.3, world.shop(count), 0.3), (TRANSFER, 0.3, 0.55, friend, 1.0),
        (CASH_OUT, 0.55, 0.75, world.agent(count), 1.0), (DEBIT, 0.75, 0.77, world.agent(count), 0.1),
        (CASH_IN, 0.77, 1.0, world.agent(count), 2.6),
    ):  # fmt: skip
        mask = (what >= begin) & (what < end)
        share = np.where(
            (kind in (TRANSFER, CASH_OUT)) & (rng.random(mask.sum()) < 0.05), rng.uniform(0.5, 1, mask.sum()), 0
        )
        world.add(step[mask], kind, who[mask], whom[mask], amount[mask] * factor, share)
    passed = (what >= 0.3) & (what < 0.55) & (rng.random(count) < 0.15)  # cash out soon after receipt
    size = int(passed.sum())
    world.add(
        step[passed] + rng.integers(0, 5, size),
        CASH_OUT,
        friend[passed],
        world.agent(size),
        0,
        rng.uniform(0.5, 1, size),
    )
    _sprees(world, max(1, count // 400))


def _sprees(world: World, count: int) -> None:
    """Honest people who pay several times within hours."""
    rng = world.rng
    first = rng.integers(0, world.customers, count)
    times = rng.integers(3, 7, count)
    who, at = np.repeat(first, times), np.repeat(world.steps(first), times)
    size = len(who)
    kind = rng.choice([PAYMENT, TRANSFER, CASH_OUT], size)
    friend = world.friends[who, rng.integers(0, 6, size)]
    whom = np.where(kind == PAYMENT, world.shop(size), np.where(kind == CASH_OUT, world.agent(size), friend))
    world.add(at + rng.integers(0, 3, size), kind, who, whom, world.typical[who] * rng.lognormal(-0.8, 0.5, size))


def _known_or_not(world: World, who: Numbers, strange: float) -> Numbers:
    friend = world.friends[who, world.rng.integers(0, 6, len(who))]
    return np.where(world.rng.random(len(who)) < strange, world.rng.integers(0, world.customers, len(who)), friend)


def _mules(world: World, cases: int) -> Numbers:
    """Half of them from a ring that is used for a while, the others used once."""
    ring = world.rng.choice(world.customers, max(5, cases // 12), replace=False)
    return np.where(
        world.rng.random(cases) < 0.5, world.rng.choice(ring, cases), world.rng.integers(0, world.customers, cases)
    )


def _drain(world: World, victims: Numbers, step: Numbers) -> None:
    """In two steps: most of the balance to a mule, who cashes out within hours."""
    rng, size = world.rng, len(victims)
    mules = _mules(world, size)
    world.add(step, TRANSFER, victims, mules, 0, rng.uniform(0.5, 0.97, size), 1)
    again = rng.random(size) < 0.4
    world.add(step[again] + 1, TRANSFER, victims[again], mules[again], 0, rng.uniform(0.4, 0.9, again.sum()), 1)
    later = step + rng.integers(0, 4, size)
    world.add(later, CASH_OUT, mules, world.agent(size), 0, rng.uniform(0.5, 0.98, size), 1)


def _amount(world: World, victims: Numbers, step: Numbers) -> None:
    """Only the amount is odd: 2.5 to 10 times what this customer usually moves."""
    rng, size = world.rng, len(victims)
    step = step // 24 * 24 + world.steps(victims) % 24
    kind = rng.choice([TRANSFER, CASH_OUT], size)
    whom = np.where(kind == TRANSFER, _known_or_not(world, victims, 0.2), world.agent(size))
    world.add(step, kind, victims, whom, world.typical[victims] * rng.uniform(2.5, 10, size), 0, 1)


def _velocity(world: World, victims: Numbers, step: Numbers) -> None:
    """Only the pace is odd: four to nine small payments within two hours."""
    rng = world.rng
    times = rng.integers(4, 10, len(victims))
    who, at = np.repeat(victims, times), np.repeat(step // 24 * 24 + world.steps(victims) % 24, times)
    amount = world.typical[who] * rng.lognormal(-0.8, 0.5, len(who))
    world.add(at + rng.integers(0, 2, len(who)), TRANSFER, who, _known_or_not(world, who, 0.2), amount, 0, 1)


def _recipient(world: World, victims: Numbers, step: Numbers) -> None:
    """Usual amounts at usual hours, but to somebody new, who gets such money from others as well."""
    rng, size = world.rng, len(victims)
    step = step // 24 * 24 + world.steps(victims) % 24
    world.add(step, TRANSFER, victims, _mules(world, size), world.typical[victims] * rng.lognormal(0, 0.7, size), 0, 1)


def _weak(world: World, victims: Numbers, step: Numbers) -> None:
    """A little of everything: somewhat more, rather new, at odd hours half of the time."""
    rng, size = world.rng, len(victims)
    usual = rng.random(size) < 0.5
    step = np.where(usual, step // 24 * 24 + world.steps(victims) % 24, step)
    kind = np.where(rng.random(size) < 0.7, TRANSFER, CASH_OUT)
    mules = np.where(rng.random(size) < 0.5, _mules(world, size), _known_or_not(world, victims, 0.6))
    whom = np.where(kind == TRANSFER, mules, world.agent(size))
    world.add(step, kind, victims, whom, world.typical[victims] * rng.lognormal(0.7, 0.7, size), 0, 1)


def _retail(world: World, victims: Numbers, step: Numbers) -> None:
    """Payments and debits, too: shops that sell nothing, paid by strangers at any hour."""
    rng, size = world.rng, len(victims)
    crooked = world.customers + world.agents + rng.integers(0, world.shops, max(3, world.shops // 40))
    kind = np.where(rng.random(size) < 0.85, PAYMENT, DEBIT)
    whom = np.where(kind == PAYMENT, rng.choice(crooked, size), world.agent(size))
    world.add(step, kind, victims, whom, world.typical[victims] * rng.lognormal(0.2, 0.6, size), 0, 1)


CRIMES = {"drain": _drain, "amount": _amount, "velocity": _velocity, "recipient": _recipient, "weak": _weak,
          "retail": _retail}  # fmt: skip


@njit(cache=True)
def _run(step, kind, who, whom, amount, share, balance, merchants_from, out):  # type: ignore[no-untyped-def]
    """out (n, 5): amount in cents, the four balances in cents; amount 0 = the row did not take place."""
    for i in range(len(step)):
        payer, payee, sign = who[i], whom[i], 1 if kind[i] == 1 else -1
        cents = int(balance[payer] * share[i]) if share[i] > 0 else int(amount[i] * 100)
        if cents <= 100 or (sign < 0 and cents > balance[payer]):
            continue
        shop = payee >= merchants_from
        out[i, 0], out[i, 1], out[i, 3] = cents, balance[payer], 0 if shop else balance[payee]
        balance[payer] += sign * cents
        balance[payee] -= sign * cents
        out[i, 2], out[i, 4] = balance[payer], 0 if shop else balance[payee]


def make(
    kind: str, customers: int, days: int, seed: int, *, rows_a_day: float = 0.9, prevalence: float = 2e-3
) -> tuple[pl.DataFrame, pl.DataFrame]:
    """The rows in PaySim's columns, those of one step in no order, and what only their maker knows of each."""
    world = World(kind, customers, days, np.random.default_rng(seed))
    _live(world, rows_a_day)
    names = list(CRIMES) if kind == "mixed" else [kind]
    rows_a_case = {"drain": 1.0, "velocity": 0.33}
    honest = sum(len(part["step"]) for part in world.parts)
    cases = max(20, int(honest * prevalence / 2.2 / len(names)))
    for name in names:
        number = int(cases * rows_a_case.get(name, 2.0))
        CRIMES[name](world, world.rng.integers(0, customers, number), world.rng.integers(24, days * 24, number))
    whole = {name: np.concatenate([part[name] for part in world.parts]) for name in world.parts[0]}
    world.parts.clear()
    order = np.lexsort((whole["draw"], whole["step"]))
    whole = {name: values[order] for name, values in whole.items() if name != "draw"}
    return _frames(world, whole)


def _frames(world: World, rows: dict[str, Numbers]) -> tuple[pl.DataFrame, pl.DataFrame]:
    rng, everybody, shops_from = world.rng, world.customers + world.agents + world.shops, world.customers + world.agents
    balance = np.full(everybody, 10**14)
    balance[: world.customers] = (world.typical * 100 * rng.uniform(0, 8, world.customers)).astype(np.int64)
    out = np.zeros((len(rows["step"]), 5), np.int64)
    amount, share = rows["amount"].astype(float), rows["share"].astype(float)
    _run(rows["step"], rows["kind"], rows["who"], rows["whom"], amount, share, balance, shops_from, out)
    took_place = np.flatnonzero(out[:, 0])
    rows, major = {name: values[took_place] for name, values in rows.items()}, out[took_place] / 100
    prefix = np.where(np.arange(everybody) >= shops_from, "M", "C")
    names = pl.Series(np.char.add(prefix, (rng.permutation(everybody) + 10**9).astype(str)))
    flagged = (rows["kind"] == TRANSFER) & (major[:, 0] > 200_000)
    frame = pl.DataFrame({
        "step": rows["step"].astype(np.int64), "type": TYPE_NAMES[rows["kind"]], "amount": major[:, 0],
        "nameOrig": names.gather(rows["who"]), "oldbalanceOrg": major[:, 1], "newbalanceOrig": major[:, 2],
        "nameDest": names.gather(rows["whom"]), "oldbalanceDest": major[:, 3], "newbalanceDest": major[:, 4],
        "isFraud": rows["fraud"].astype(np.int64), "isFlaggedFraud": flagged.astype(np.int64),
    })  # fmt: skip
    return frame, _secrets(world, rows, major[:, 0])


def _secrets(world: World, rows: dict[str, Numbers], amount: Numbers) -> pl.DataFrame:
    who = np.minimum(rows["who"], world.customers - 1)
    return pl.DataFrame({
        "amount_to_typical": amount / world.typical[who], "typical": world.typical[who],
        "hour": HOURS[(rows["step"] % 24 - world.shift[who]) % 24],
        "is_friend": (world.friends[who] == rows["whom"][:, None]).any(axis=1).astype(np.int64),
    })  # fmt: skip


def write(path: Path, kind: str, customers: int, days: int, seed: int, *, prevalence: float = 2e-3) -> int:
    """Returns how many frauds the file holds."""
    frame, _ = make(kind, customers, days, seed, prevalence=prevalence)
    frame.write_csv(path, float_precision=2)
    return int(frame["isFraud"].sum())


if __name__ == "__main__":
    what, customers, days, seed, target = sys.argv[1:6]
    print(write(Path(target), what, int(customers), int(days), int(seed)), "frauds")
