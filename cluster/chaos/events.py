"""Records which faults were injected and when, for the report."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(slots=True)
class Event:
    """One injected fault. It ended at `healed_ns`, and every node served again at `recovered_ns`."""

    fault: str
    target: str
    started_ns: int
    healed_ns: int = 0
    recovered_ns: int = 0
    leader_changes: int = 0
    notes: dict[str, float] = field(default_factory=dict)  # Extra measurements specific to this fault.
