"""Defines the named scenarios, and checks by trying them whether this machine meets each fault's requirements.

A scenario is one fault alone, or a mix of faults. The seed determines the order and the targets.
"""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
import subprocess
import tempfile
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.chaos import shim
from cluster.chaos.cluster_under_test import ClusterUnderTest, NotRecoveredError
from cluster.chaos.faults import disk, machine, network, processes  # noqa: F401 - they fill the register
from cluster.chaos.faults.kinds import FAULTS, Fault
from cluster.chaos.faults.machine import FAKETIME
from cluster.chaos.network import NetworkError, open_network
from cluster.chaos.testbed import Need, VolumeError, open_volume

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


def _missing_programs(*programs: str) -> str:
    missing = [program for program in programs if shutil.which(program) is None]
    return f"not installed: {', '.join(missing)}" if missing else ""


def _network(*, with_hub: bool = False) -> str:
    if os.geteuid() != 0:
        return "networks of their own need root"
    if missing := _missing_programs("ip", "nft", "nsenter"):
        return missing
    try:
        with tempfile.TemporaryDirectory() as folder, open_network(Path(folder), with_hub=with_hub) as network:
            network.cut("n1", "n2")
    except (NetworkError, OSError) as error:
        return f"network: {error}"
    return ""


def _shim() -> str:
    try:
        with tempfile.TemporaryDirectory() as folder:
            shim.build(Path(folder))
    except shim.ShimError as error:
        return f"the preload shim: {error}"
    return ""


def _volumes() -> str:
    if os.geteuid() != 0:
        return "loop file systems need root"
    if missing := _missing_programs("mkfs.ext4", "mount", "losetup"):
        return missing
    try:
        with contextlib.ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            stack.enter_context(open_volume(folder / "image", folder / "mounted")).cut_power()
    except (VolumeError, OSError) as error:
        return f"volumes: {error}"
    return ""


def _strace() -> str:
    """Return why strace cannot inject faults, or "". Some machines forbid tracing."""
    if missing := _missing_programs("strace"):
        return missing
    command = ["strace", "-qq", "-o", os.devnull, "-e", "inject=fsync:error=EIO", "true"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return f"strace: {done.stderr.strip()}" if done.returncode else ""


_PROBES: dict[Need, Callable[[], str]] = {
    "prometheus": lambda: "" if shutil.which("prometheus") else "prometheus is not installed",
    "network": _network,
    "hub": lambda: _network(with_hub=True),
    "shim": _shim,
    "strace": _strace,
    "volumes": _volumes,
    "faketime": lambda: "" if FAKETIME.exists() else f"libfaketime is not installed ({FAKETIME})",
    "cgroup": machine.memory_limit_problem,
    "platform": lambda: "",
}


@functools.cache
def _reason(need: Need) -> str:
    return _PROBES[need]()


def forbidden(needs: Iterable[Need]) -> list[str]:
    """Return the reasons why these requirements are not met; empty if all are. Each is tried once per process."""
    return [reason for need in needs if (reason := _reason(need))]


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


def inject_faults(plan: FaultPlan | Iterator[Fault], cluster: ClusterUnderTest) -> list[str]:
    """Inject a plan's faults, or those that a schedule yields when they are due, and return the problems.

    A fault that itself fails is a problem too, as it proves nothing.
    """
    if isinstance(plan, FaultPlan):
        plan = _evenly(plan, cluster) if plan.strikes else _one_after_the_other(plan, cluster)
    try:
        for fault in plan:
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
