"""Checks linearizability: no operation may be ordered before one that was answered before it began."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from cluster.chaos.checker.model import GOOD
from cluster.chaos.checker.problems import Rule, Verdict
from cluster.chaos.checker.records import (
    OFFSET_BITS,
    OFFSET_LAST,
    Evidence,
    Outcome,
    Records,
    id_at,
    order_of,
    position_of,
)

Ints = npt.NDArray[np.int64]
_ACCOUNT_SHIFT = 48  # The order stays below 2^48 for four billion positions.
_READ_STEPS_MAX = 100_000


def check_real_time(log: Records, invoked_ns: Ints, completed_ns: Ints, verdict: Verdict) -> None:
    """Check the ordered log against each row's invocation and completion times."""
    latest_before = _latest_before(invoked_ns)
    for row in np.flatnonzero(completed_ns < latest_before).tolist():
        place = f"transfer {id_at(log, row):032x} at position {log['position'][row]}"
        late_ms = (int(latest_before[row]) - int(completed_ns[row])) / 1e6
        verdict.add(Rule.REAL_TIME_ORDER, f"{place} was answered {late_ms:.3f} ms before one that precedes it began")


def _latest_before(invoked_ns: Ints) -> Ints:
    """Return, for each row, the latest invocation time among all earlier rows."""
    latest = np.zeros(len(invoked_ns), dtype=np.int64)
    if len(invoked_ns):
        latest[1:] = np.maximum.accumulate(invoked_ns)[:-1]
    return latest


def check_terms(evidence: Evidence, verdict: Verdict) -> None:
    """Check that no answer has an older term than one given before it was requested, and that log terms never
    decrease.
    """
    operations = evidence.operations
    acknowledged = operations["outcome"] == Outcome.ACKNOWLEDGED
    term, invoked_ns, completed_ns = (
        np.concatenate([operations[name][acknowledged], evidence.reads[name]])
        for name in ("term", "invoked_ns", "completed_ns")
    )
    by_completion = np.argsort(completed_ns, kind="stable")
    newest = np.maximum.accumulate(term[by_completion])
    before = np.searchsorted(completed_ns[by_completion], invoked_ns, side="left")
    needed = np.where(before > 0, newest[np.maximum(before - 1, 0)], 0) if len(term) else newest
    for at in np.flatnonzero(needed > term).tolist():
        text = f"term {term[at]}, although an answer of term {needed[at]} arrived before this request was sent"
        verdict.add(Rule.TERM_WENT_BACK, text)
    first = acknowledged & (operations["repeated"] == 0)
    position, term = (operations[name][first].astype(np.int64) for name in ("position", "term"))
    by_position = np.argsort(position, kind="stable")
    position, term = position[by_position], term[by_position]
    step, same = np.diff(term), np.diff(position) == 0
    for at in np.flatnonzero((step < 0) | (same & (step != 0))).tolist():
        terms = f"terms {term[at]} and {term[at + 1]}"
        verdict.add(Rule.TWO_LEADERS, f"positions {position[at]} and {position[at + 1]}: {terms}")


def check_reads(
    evidence: Evidence, log: Records, timed_out: Ints, invoked_ns: Ints, completed_ns: Ints, verdict: Verdict
) -> None:
    """Check that each read reflects everything answered before it began, and shows a state that existed before it
    ended.

    `timed_out` comes from model.replay. A node reads at `as_of_position` or later, so a later state is allowed if
    everything up to it was invoked before the read was answered.
    """
    reads = evidence.reads
    if not len(reads):
        return
    order = order_of(log)
    _check_covers(reads, order, completed_ns, verdict)
    history = _AccountHistory(log, order, timed_out)
    began_by = np.maximum.accumulate(invoked_ns) if len(log) else invoked_ns
    as_of = reads["as_of_position"].astype(np.int64) << OFFSET_BITS | OFFSET_LAST
    # Most reads show exactly the state at their position. The others are checked one by one.
    for row in np.flatnonzero(~history.show(reads, as_of)).tolist():
        read = reads[row]
        last = int(np.searchsorted(began_by, read["completed_ns"], side="right"))
        limit = int(order[last - 1]) if last else 0
        if not history.shows_later(read, int(as_of[row]), limit):
            text = f"account {read['account']}: {read['balance_minor']} as of position {read['as_of_position']}"
            text += f", available {read['available_minor']}, version {read['version']}"
            verdict.add(Rule.READ_DIFFERS, text)


def _check_covers(reads: Records, order: Ints, completed_ns: Ints, verdict: Verdict) -> None:
    by_completion = np.argsort(completed_ns, kind="stable")
    highest = np.maximum.accumulate(order[by_completion]) if len(order) else order
    before = np.searchsorted(completed_ns[by_completion], reads["invoked_ns"], side="left")
    as_of = reads["as_of_position"].astype(np.int64) << OFFSET_BITS | OFFSET_LAST
    needed = np.where(before > 0, highest[np.maximum(before - 1, 0)], 0) if len(order) else np.zeros_like(as_of)
    _note_stale(reads, np.flatnonzero(needed > as_of), needed, verdict)
    earlier = np.argsort(reads["completed_ns"], kind="stable")
    seen = np.maximum.accumulate(as_of[earlier])
    count = np.searchsorted(reads["completed_ns"][earlier], reads["invoked_ns"], side="left")
    promised = np.where(count > 0, seen[np.maximum(count - 1, 0)], 0)
    _note_stale(reads, np.flatnonzero((promised > as_of) & (needed <= as_of)), promised, verdict)


def _note_stale(reads: Records, rows: npt.NDArray[Any], needed: Ints, verdict: Verdict) -> None:
    for row in rows.tolist():
        text = f"account {reads['account'][row]}: as of {reads['as_of_position'][row]}, must be at least"
        verdict.add(Rule.STALE_READ, f"{text} {position_of(int(needed[row]))}")


class _AccountHistory:
    """Each account's balance, available balance and version after every batch or time-out that touched it."""

    def __init__(self, log: Records, order: Ints, timed_out: Ints) -> None:
        applied = np.isin(log["status"], GOOD)
        # Time-outs precede their entry's transfers. They do not change the version, which is filled in below.
        keys = [timed_out[:, 0] << _ACCOUNT_SHIFT | timed_out[:, 1]]
        states = [np.concatenate([timed_out[:, 2:4], np.full((len(timed_out), 1), -1)], axis=1)]
        for side in ("debit", "credit"):
            keys.append(log[f"{side}_account"][applied].astype(np.int64) << _ACCOUNT_SHIFT | order[applied])
            columns = (log[f"{side}_balance_minor"][applied], log[f"{side}_available_minor"][applied])
            states.append(np.stack([*columns, log["position"][applied].astype(np.int64)], axis=1))
        key = np.concatenate(keys)
        by_key = np.argsort(key, kind="stable")
        # A batch is applied atomically, so only its final state is visible.
        last = np.append(np.diff(key[by_key] >> OFFSET_BITS) != 0, True)[: len(key)]
        ordered = np.concatenate(states)[by_key]
        known = np.maximum.accumulate(np.where(ordered[:, 2] >= 0, np.arange(len(ordered)), 0))
        ordered[:, 2] = ordered[known, 2]
        # Prepend the initial state of every account.
        self._keys: Ints = np.concatenate([[-1], key[by_key][last]])
        self._states: Ints = np.concatenate([[[0, 0, 0]], ordered[last]])

    def show(self, reads: Records, order: Ints) -> npt.NDArray[np.bool_]:
        """Return, for each read, whether it matches the account's state at that place in the order."""
        base = reads["account"].astype(np.int64) << _ACCOUNT_SHIFT
        at = np.searchsorted(self._keys, base | order, side="right") - 1
        at[self._keys[at] < base] = 0
        seen = np.stack([reads["balance_minor"], reads["available_minor"], reads["version"].astype(np.int64)], axis=1)
        matches: npt.NDArray[np.bool_] = (self._states[at] == seen).all(axis=1)
        return matches

    def shows_later(self, read: Records, order: int, limit: int) -> bool:
        """Return whether the account had the read's state at any place after `order`, up to `limit`."""
        base = int(read["account"]) << _ACCOUNT_SHIFT
        first = int(np.searchsorted(self._keys, base | order, side="right"))
        end = int(np.searchsorted(self._keys, base | max(limit, order), side="right"))
        later = self._states[first : min(end, first + _READ_STEPS_MAX)]
        return bool((later == [read["balance_minor"], read["available_minor"], read["version"]]).all(axis=1).any())
