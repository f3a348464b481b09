"""Keeps the registry of faults, with each one's name, description and requirements."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from cluster.chaos.cluster_under_test import ClusterUnderTest
from cluster.chaos.testbed import Need

Strike = Callable[[ClusterUnderTest], None]


@dataclass(frozen=True, slots=True)
class Fault:
    name: str
    description: str
    needs: tuple[Need, ...]
    strike: Strike
    in_mix: bool
    is_canary: bool  # Breaks the cluster's assumptions, so a chaos run with it must fail.


FAULTS: dict[str, Fault] = {}


def fault(
    name: str, *, needs: tuple[Need, ...] = (), in_mix: bool = True, is_canary: bool = False
) -> Callable[[Strike], Strike]:
    def note(strike: Strike) -> Strike:
        FAULTS[name] = Fault(name, (strike.__doc__ or "").strip(), needs, strike, in_mix and not is_canary, is_canary)
        return strike

    return note
