"""Runs the simulation in time order and produces its history.

Honest events run in compiled batches, and between them the fraudsters act on the results of their payments. An optional
fraud check decides each payment before money moves.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt

from fraud.simulate import honest, ledger
from fraud.simulate import population as p
from fraud.simulate.incident import Actor, Incident, Result, Script
from fraud.simulate.incident_plans import IncidentPlan, plan_incidents, usual_incidents
from fraud.simulate.population import Ints, Population, Typology, create_population
from node.ledger import features as f

PART_PAYMENTS = 200_000
_STEP_PAYMENTS_MAX = 64  # the most payments that a script makes without waiting

OnProgress = Callable[[int, int], None]  # events done, total events


@dataclass(frozen=True, slots=True)
class SimulatedHistory:
    """A history of attempted payments in time order, with their features and labels, as columns."""

    features: npt.NDArray[np.float32]  # (n, FEATURE_COUNT)
    typology: npt.NDArray[np.int8]  # Typology
    times_ns: Ints
    amounts_minor: Ints
    payers: Ints
    payees: Ints
    kinds: npt.NDArray[np.int8]  # PaymentKind
    cases: npt.NDArray[np.int32]  # the incident's number; 0 = no incident
    weights: npt.NDArray[Any] | None = None  # how many payments each row stands for; None = one each

    @property
    def fraud(self) -> npt.NDArray[np.int8]:
        return (self.typology > 0).astype(np.int8)

    @property
    def row_weights(self) -> npt.NDArray[np.float64]:
        return np.ones(len(self.typology)) if self.weights is None else self.weights.astype(np.float64)

    def only(self, rows: npt.NDArray[Any]) -> SimulatedHistory:
        """Return the selected rows, given as a mask or as row numbers."""
        columns = {name: getattr(self, name) for name in self.__slots__}
        return SimulatedHistory(**{name: column[rows] for name, column in columns.items() if column is not None})


def joined(parts: Sequence[SimulatedHistory]) -> SimulatedHistory:
    """Concatenate histories. Weights are not kept."""
    names = (name for name in SimulatedHistory.__slots__ if name != "weights")
    return SimulatedHistory(*(np.concatenate([getattr(part, name) for part in parts]) for name in names))


class Check(Protocol):
    pre_filter: ledger.PreFilter

    def meet(self, columns: Ints, payment: Ints, row: npt.NDArray[np.float32], actor: Actor, luck: float) -> Result: ...


def simulate(customers: int, days: int, seed: int, *, is_new: bool = False) -> SimulatedHistory:
    """Simulate a history to train on, without a fraud check. Raises ValueError if there are too few customers or days.

    Payments to known destinations are left out, because a node lets them pass whatever their score.
    """
    return joined(list(simulate_in_parts(customers, days, seed, lambda _done, _total: None, is_new=is_new)))


def simulate_in_parts(
    customers: int, days: int, seed: int, on_progress: OnProgress, *, is_new: bool = False
) -> Iterator[SimulatedHistory]:
    population = create_population(customers, days, seed, is_new=is_new)
    honest.add_honest_events(population)
    events = population.events()
    plans = plan_incidents(population, usual_incidents(population))
    replay = SimulationRun(population, events, plans)
    for part in replay.parts(with_known=False):
        on_progress(replay.events_done, len(events))
        yield part


class SimulationRun:
    """One run of the simulation over a population's events. It implements `Scene` for the fraud incidents."""

    def __init__(
        self,
        population: Population,
        events: Ints,
        plans: Sequence[IncidentPlan],
        check: Check | None = None,
        columns: Ints | None = None,
    ) -> None:
        """Prepare a run. `columns`, if given, are the account rows at the end of an earlier run."""
        self.population, self.now_ns, self.events_done = population, 0, 0
        self.burnt_mules: set[int] = set()
        self._events, self._times_ns = events, events[:, p.TIME].copy()
        self._check, self._pre_filter = check, check.pre_filter if check else ledger.PreFilter()
        self.columns = ledger.accounts_of(population) if columns is None else columns.copy()
        self._bands = ledger.tariff_bands()
        self._payments = np.empty((PART_PAYMENTS + _STEP_PAYMENTS_MAX, p.FIELDS), np.int64)
        self._rows = np.empty((len(self._payments), f.FEATURE_COUNT), np.float32)
        self._made = 0
        self._waiting: list[tuple[int, int, Script]] = []
        self._turns = itertools.count()
        self.incidents = [plan.begin(self, case) for case, plan in enumerate(plans, 1)]

    def parts(self, *, with_known: bool = True) -> Iterator[SimulatedHistory]:
        """Run the simulation and yield its history in parts.

        Incidents run to completion, but payments after the last day are left out of the history.
        """
        while self._waiting or self.events_done < len(self._events):
            until_ns = self._waiting[0][0] if self._waiting else self.population.end_ns
            due = int(self._times_ns.searchsorted(until_ns)) - self.events_done
            if due > 0:  # It is negative if an honest payment has just started a script.
                self._live(min(due, PART_PAYMENTS - self._made))
            else:
                self._wake()
            if self._made >= PART_PAYMENTS:
                yield self._part(with_known)
        yield self._part(with_known)

    def history(self, *, with_known: bool = True) -> SimulatedHistory:
        return joined(list(self.parts(with_known=with_known)))

    def finished(self) -> SimulationRun:
        for _ in self.parts():
            pass
        return self

    def _live(self, count: int) -> None:
        events = self._events[self.events_done : self.events_done + count]
        done, made, is_open = ledger.advance(
            self.columns, self._bands, events, self._pre_filter, self._payments[self._made :], self._rows[self._made :]
        )
        self.events_done += done
        self._made += made
        if is_open:
            self._settle(Actor.OWNER, 0.0)

    def _wake(self) -> None:
        self.now_ns, _, script = heapq.heappop(self._waiting)
        wait_ns = next(script, None)
        if wait_ns is not None:
            self.start(script, self.now_ns + wait_ns)

    def _settle(self, actor: Actor, luck: float) -> Result:
        payment, row = self._payments[self._made - 1], self._rows[self._made - 1]
        result = self._check.meet(self.columns, payment, row, actor, luck) if self._check else Result.PAID
        if result is Result.PAID:
            ledger.post(self.columns, self._bands, payment)
        return result

    def _part(self, with_known: bool) -> SimulatedHistory:
        count, self._made = int(self._payments[: self._made, p.TIME].searchsorted(self.population.end_ns)), 0
        kept = np.flatnonzero(with_known | (self._payments[:count, p.IS_KNOWN] == 0))
        made = self._payments[kept]
        return SimulatedHistory(
            features=self._rows[kept],
            typology=made[:, p.LABEL].astype(np.int8),
            times_ns=made[:, p.TIME].copy(),
            amounts_minor=made[:, p.AMOUNT].copy(),
            payers=made[:, p.PAYER].copy(),
            payees=made[:, p.PAYEE].copy(),
            kinds=made[:, p.KIND].astype(np.int8),
            cases=made[:, p.CASE].astype(np.int32),
        )

    def start(self, script: Script, at_ns: int) -> None:
        heapq.heappush(self._waiting, (at_ns, next(self._turns), script))

    def balance_minor(self, account: int) -> int:
        return int(self.columns[account, f.C_POSTED] - self.columns[account, f.D_POSTED])

    def pay(self, incident: Incident, actor: Actor, payer: int, payee: int, kind: int, amount_minor: int) -> Result:
        label = Typology.MULE if actor is Actor.MULE else incident.strategy
        event = self._event(payer, payee, kind, amount_minor, label, incident.case, incident.destination)
        return self._settle(actor, incident.luck) if self._prepare(event) else Result.IMPOSSIBLE

    def _event(
        self, payer: int, payee: int, kind: int, amount_minor: int, label: int = 0, case: int = 0, destination: int = 0
    ) -> Ints:
        return np.array([self.now_ns, payer, payee, kind, p.EXACT, amount_minor, label, case, destination, 0], np.int64)

    def _prepare(self, event: Ints) -> bool:
        payment, row = self._payments[self._made], self._rows[self._made]
        is_possible = ledger.prepare(self.columns, self._bands, event, payment, row)
        self._made += is_possible
        return is_possible

    def fund(self, account: int, amount_minor: int) -> None:
        ledger.post(self.columns, self._bands, self._event(self.population.issuer, account, p.FUNDING, amount_minor))

    def reset_pin(self, account: int) -> None:
        self.columns[account, f.PIN_SET] = self.now_ns
