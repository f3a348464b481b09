"""Describes which payments a restore will lose, as far as the remaining ledgers show."""

from __future__ import annotations

from collections.abc import Mapping

from node.storage.ledger_end import LedgerEnd


def age_of(end: LedgerEnd, now_s: float) -> str:
    hours, minutes = divmod(max(0, int(now_s) - end.time_s) // 60, 60)
    if hours >= 48:
        return f"{hours // 24} days"
    return f"{hours} h {minutes} min" if hours else f"{minutes} min"


def loss_of(backup: LedgerEnd, others: Mapping[str, LedgerEnd], now_s: float) -> str:
    """Return a warning about what restoring `backup` loses. `others` maps a display name to each other known ledger."""
    lines = [f"The backup ends at {backup.time}, {age_of(backup, now_s)} ago. Every later payment is lost."]
    for name, end in others.items():
        if end.timestamp_ns > backup.timestamp_ns:
            more = end.transfers_total - backup.transfers_total
            counted = f", with at least {more:,} more transfer{'s' * (more > 1)}" if more > 0 else ""
            lines.append(f"{name} goes on to {end.time}{counted}.")
    return "\n".join(lines)
