"""Defines the named scenarios: each fault alone, and mixes of faults. The seed determines the order and the targets."""

from __future__ import annotations

import time
import traceback
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cluster.chaos.cluster_under_test import ClusterUnderTest, NotRecoveredError
from cluster.chaos.faults import disk, machine, network, processes  # noqa: F401 - they fill the register
from cluster.chaos.faults.kinds import FAULTS, Fault
from cluster.chaos.requirements import forbidden
from cluster.chaos.testbed import Need

DEFAULT, SOAK = "mix", "soak"
TOUR = (  # one of every kind, for a few minutes on a small machine
    "leader-killed", "killed-in-checkpoint", "leader-stopped", "leader-isolated", "leader-deaf", "bridge",
    "ragged-network", "slow-disk-follower", "sync-fails-strace", "disk-full", "disk-lost", "power-cut-all",
    "clock-jumps-leader", "clock-drifts", "memory-short", "sidecar-killed", "edge-killed", "prometheus-away",
)  # fmt: skip
SIDECAR = "sidecar-"
HARMLESS = (SIDECAR, "rolling", "calm")  # Faults with these prefixes must not leave any client unanswered.
_CALM_S = (0.3, 1.0)  # The pause between two faults of a mix.
_SOAK = Fault(  # It only declares the soak's needs. The steps come from cluster/chaos/soak.
    SOAK, "all processes and all kinds of traffic, with backups, verification and random kills", ("shim", "platform"),
    lambda cluster: None, in_mix=False, is_canary=False,
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Scenario:
    name: str
    description: str
    faults: tuple[Fault, ...]


def scenarios() -> dict[str, Scenario]:
    alone = [Scenario(fault.name, fault.description, (fault,)) for fault in FAULTS.values()]
    mixed = tuple(fault for fault in FAULTS.values() if fault.in_mix)
    tour = tuple(FAULTS[name] for name in TOUR)
    sidecar = tuple(fault for fault in FAULTS.values() if fault.name.startswith(SIDECAR))
    mixes = [
        Scenario(DEFAULT, "every fault, in the seed's order", mixed),
        Scenario("tour", "one of every kind", tour),
        Scenario(SOAK, _SOAK.description, (_SOAK,)),
        Scenario("sidecar", "the fraud sidecar dies and hangs: every transfer is still answered", sidecar),
    ]
    return {scenario.name: scenario for scenario in (*mixes, *alone)}


@dataclass(frozen=True, slots=True)
class Choice:
    """The chosen faults that can run on this machine. `skipped` gives the reason for each of the others."""

    name: str
    faults: tuple[Fault, ...]
    needs: frozenset[Need]
    skipped: dict[str, str]


def chosen(names: Sequence[str]) -> Choice:
    """Return the faults of the named scenarios. Raises KeyError for an unknown name."""
    every = scenarios()
    wanted = dict.fromkeys(fault for name in names or (DEFAULT,) for fault in every[name].faults)
    skipped = {fault.name: "; ".join(reasons) for fault in wanted if (reasons := forbidden(fault.needs))}
    faults = tuple(fault for fault in wanted if fault.name not in skipped)
    needs = frozenset(need for fault in faults for need in fault.needs)
    return Choice("+".join(names) or DEFAULT, faults, needs, skipped)


@dataclass(frozen=True, slots=True)
class FaultPlan:
    """When to inject faults: `strikes` of them evenly over `seconds` or, if it is 0, back to back until the time is up.

    In the second case every fault runs at least once, however long that takes.
    """

    faults: Sequence[Fault]
    seconds: float
    strikes: int = 0


def _scheduled(plan: FaultPlan, cluster: ClusterUnderTest) -> Iterator[Fault]:
    """Yield each of the plan's faults when it is due."""
    return _evenly(plan, cluster) if plan.strikes else _one_after_the_other(plan, cluster)


def inject_faults(plan: FaultPlan | Iterator[Fault], cluster: ClusterUnderTest) -> list[str]:
    """Inject a plan's faults, or those that a schedule yields when they are due, and return the problems.

    A fault that itself fails is a problem too, as it proves nothing.
    """
    try:
        for fault in _scheduled(plan, cluster) if isinstance(plan, FaultPlan) else plan:
            fault.strike(cluster)
    except NotRecoveredError as error:
        return [str(error)]
    except Exception as error:  # Any error must fail the run.
        return [f"the faults stopped: {''.join(traceback.format_exception(error))}"]
    return []


def _evenly(plan: FaultPlan, cluster: ClusterUnderTest) -> Iterator[Fault]:
    interval_s = plan.seconds / (plan.strikes + 1)
    next_s = time.monotonic()
    for number in range(plan.strikes):
        next_s = max(next_s + interval_s, time.monotonic())
        cluster.hold(max(next_s - time.monotonic(), 0.0))
        yield plan.faults[number % len(plan.faults)]


def _one_after_the_other(plan: FaultPlan, cluster: ClusterUnderTest) -> Iterator[Fault]:
    rng = cluster.random
    end_s = time.monotonic() + plan.seconds
    is_first_round = True
    while is_first_round or time.monotonic() < end_s:
        for fault in rng.sample(list(plan.faults), len(plan.faults)):
            if not is_first_round and time.monotonic() >= end_s:
                return
            cluster.hold(rng.uniform(*_CALM_S))
            yield fault
        is_first_round = False
