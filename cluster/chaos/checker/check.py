"""Checks a history of transfers against the log, which orders everything, so one sort and one sweep are enough.

This includes linearizability: no operation may be ordered before one that was answered before it began.

Operations may overlap in time, so each may take effect anywhere within [invoked, completed]. A retry may succeed
through its first attempt, so an ID's interval runs from its first attempt to its first answer.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from cluster.chaos.checker.model import GOOD, OF_USED_IDS, Books, replay
from cluster.chaos.checker.records import (
    BALANCES,
    CONTENT,
    EXPIRED,
    NEVER_NS,
    OFFSET_BITS,
    OFFSET_LAST,
    RESULT,
    Evidence,
    Outcome,
    Records,
    Rule,
    Verdict,
    id_at,
    order_of,
    position_of,
)

Ints = npt.NDArray[np.int64]
_ACCOUNT_SHIFT = 48  # The order stays below 2^48 for four billion positions.
_READ_STEPS_MAX = 100_000


def check_real_time(log: Records, invoked_ns: Ints, completed_ns: Ints, verdict: Verdict) -> None:
    """Check the ordered log against each row's invocation and completion times."""
    latest_before = np.insert(np.maximum.accumulate(invoked_ns), 0, 0)[:-1]  # among all earlier rows
    for row in np.flatnonzero(completed_ns < latest_before).tolist():
        place = _place(log, row)
        late_ms = (int(latest_before[row]) - int(completed_ns[row])) / 1e6
        verdict.add(Rule.REAL_TIME_ORDER, f"{place} was answered {late_ms:.3f} ms before one that precedes it began")


def _highest_answered_before(values: Ints, completed_ns: Ints, invoked_ns: Ints) -> Ints:
    """Return, for each invocation time, the highest of the values that were answered before it, or 0."""
    by_completion = np.argsort(completed_ns, kind="stable")
    highest: Ints = np.insert(np.maximum.accumulate(values[by_completion]), 0, 0)
    return highest[np.searchsorted(completed_ns[by_completion], invoked_ns, side="left")]


def _place(log: Records, row: int) -> str:
    return f"transfer {id_at(log, row):032x} at position {log['position'][row]}"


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
    needed = _highest_answered_before(term, completed_ns, invoked_ns)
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
    history = _AccountHistory(log, order, timed_out)
    began_by = np.maximum.accumulate(invoked_ns) if len(log) else invoked_ns
    as_of = reads["as_of_position"].astype(np.int64) << OFFSET_BITS | OFFSET_LAST
    _check_covers(reads, as_of, _highest_answered_before(order, completed_ns, reads["invoked_ns"]), verdict)
    # Most reads show exactly the state at their position. The others are checked one by one.
    for row in np.flatnonzero(~history.show(reads, as_of)).tolist():
        read = reads[row]
        last = int(np.searchsorted(began_by, read["completed_ns"], side="right"))
        limit = int(order[last - 1]) if last else 0
        if not history.shows_later(read, int(as_of[row]), limit):
            text = f"account {read['account']}: {read['balance_minor']} as of position {read['as_of_position']}"
            text += f", available {read['available_minor']}, version {read['version']}"
            verdict.add(Rule.READ_DIFFERS, text)


def _check_covers(reads: Records, as_of: Ints, needed: Ints, verdict: Verdict) -> None:
    """Check that each read is as new as `needed`, and as every read that was answered before it began."""
    promised = _highest_answered_before(as_of, reads["completed_ns"], reads["invoked_ns"])
    for least, is_stale in ((needed, needed > as_of), (promised, (promised > as_of) & (needed <= as_of))):
        for row in np.flatnonzero(is_stale).tolist():
            text = f"account {reads['account'][row]}: as of {reads['as_of_position'][row]}, must be at least"
            verdict.add(Rule.STALE_READ, f"{text} {position_of(int(least[row]))}")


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


@dataclass(slots=True)
class Ids:
    """Maps IDs to small integers: for each operation, for each log row, and back to the first log row (-1 if
    absent).
    """

    of_operation: Ints
    of_logged: Ints
    row_in_log: Ints
    count: int


def check(evidence: Evidence) -> Verdict:
    verdict = Verdict(operations=len(evidence.operations), reads=len(evidence.reads))
    log = _one_log(evidence, verdict)
    verdict.logged = len(log)
    ids = _number_ids(evidence.operations, log)
    _check_places(log, ids, verdict)
    _check_repeats(evidence, log, verdict)
    _check_operations(evidence.operations, log, ids, verdict)
    _check_phantoms(evidence, log, ids, verdict)
    invoked_ns, completed_ns = _spans(evidence.operations, ids)
    check_real_time(log, invoked_ns[ids.of_logged], completed_ns[ids.of_logged], verdict)
    check_terms(evidence, verdict)
    timed_out = _check_model(evidence, log, _one_list_of_time_outs(evidence, verdict), verdict)
    check_reads(evidence, log, timed_out, invoked_ns[ids.of_logged], completed_ns[ids.of_logged], verdict)
    return verdict


def _one_log(evidence: Evidence, verdict: Verdict) -> Records:
    """Sort the nodes' logs, report any differences between them, and return the first."""
    ordered = {node: _in_order(log) for node, log in sorted(evidence.logs.items())}
    if not ordered:
        raise ValueError("logs: at least one node's log is needed")
    first_node = next(iter(ordered))
    first = ordered.pop(first_node)
    for node, log in ordered.items():
        if len(log) != len(first):
            verdict.add(Rule.LOGS_DIFFER, f"{first_node} has {len(first)} transfers, {node} has {len(log)}")
        shared = min(len(log), len(first))
        for row in np.flatnonzero(log[:shared] != first[:shared]).tolist():
            place = f"position {first['position'][row]} offset {first['offset'][row]}"
            verdict.add(Rule.LOGS_DIFFER, f"{first_node} and {node} at {place}")
    return first


def _in_order(log: Records) -> Records:
    """Return the log in order. An exported log is already sorted, and sorting it again would copy every record."""
    order = order_of(log)
    return log if bool(np.all(order[1:] >= order[:-1])) else log[np.argsort(order, kind="stable")]


def _one_list_of_time_outs(evidence: Evidence, verdict: Verdict) -> Records:
    lists = list(evidence.expired.items())
    if not lists:
        return np.zeros(0, EXPIRED)
    first_node, first = lists[0]
    for node, other in lists[1:]:
        if len(other) != len(first) or (other != first).any():
            verdict.add(Rule.LOGS_DIFFER, f"the time-outs of {first_node} and {node}")
    return first


def _number_ids(operations: Records, log: Records) -> Ids:
    high = np.concatenate([operations["id_hi"], log["id_hi"]])
    low = np.concatenate([operations["id_lo"], log["id_lo"]])
    by_id = np.lexsort((low, high))
    new = np.ones(len(by_id), dtype=np.int64)
    if len(by_id):
        new[0] = 0
        new[1:] = (high[by_id][1:] != high[by_id][:-1]) | (low[by_id][1:] != low[by_id][:-1])
    numbers = np.empty(len(by_id), dtype=np.int64)
    numbers[by_id] = np.cumsum(new)
    count = int(new.sum()) + 1
    of_operation, of_logged = numbers[: len(operations)], numbers[len(operations) :]
    row_in_log = np.full(count, -1, dtype=np.int64)
    row_in_log[of_logged[::-1]] = np.arange(len(log) - 1, -1, -1)  # the first appearance wins
    return Ids(of_operation, of_logged, row_in_log, count)


def _check_places(log: Records, ids: Ids, verdict: Verdict) -> None:
    again = ids.row_in_log[ids.of_logged] != np.arange(len(log))
    for row in np.flatnonzero(again & ~np.isin(log["status"], OF_USED_IDS)).tolist():
        verdict.add(Rule.APPLIED_TWICE, f"transfer {id_at(log, row):032x} again at position {log['position'][row]}")
    for row in np.flatnonzero(np.diff(order_of(log)) <= 0).tolist():
        verdict.add(Rule.PLACE_TAKEN_TWICE, f"position {log['position'][row]} offset {log['offset'][row]}")
    same = np.diff(log["position"].astype(np.int64)) == 0
    step_ns = np.diff(log["timestamp_ns"])
    for row in np.flatnonzero((step_ns < 0) | (same & (step_ns != 0))).tolist():
        verdict.add(Rule.TIME_WENT_BACK, f"between positions {log['position'][row]} and {log['position'][row + 1]}")


def _check_operations(operations: Records, log: Records, ids: Ids, verdict: Verdict) -> None:
    """Check every attempt against the log, ignoring order."""
    rows = ids.row_in_log[ids.of_operation]
    there = rows >= 0
    acknowledged = operations["outcome"] == Outcome.ACKNOWLEDGED
    for at in np.flatnonzero(acknowledged & ~there).tolist():
        verdict.add(Rule.LOST, f"transfer {id_at(operations, at):032x}, told at {operations['position'][at]}")
    _check_failed(operations, ids, there, verdict)
    found = np.flatnonzero(there)
    _compare(operations, log, found, rows[found], CONTENT, Rule.CONTENT_DIFFERS, verdict)
    answered_rows = np.flatnonzero(acknowledged & there)
    _compare(operations, log, answered_rows, rows[answered_rows], RESULT, Rule.ANSWER_DIFFERS, verdict)
    _check_retries(operations, ids, np.flatnonzero(acknowledged), verdict)
    unanswered = np.zeros(ids.count, dtype=bool)
    unanswered[ids.of_operation[operations["outcome"] == Outcome.UNKNOWN]] = True
    unanswered[ids.of_operation[acknowledged]] = False
    verdict.resolved_applied = int((unanswered & (ids.row_in_log >= 0)).sum())
    verdict.resolved_absent = int((unanswered & (ids.row_in_log < 0)).sum())


def _check_failed(operations: Records, ids: Ids, there: npt.NDArray[np.bool_], verdict: Verdict) -> None:
    """Check that a transfer is absent from the log if all of its attempts definitely failed."""
    maybe = np.zeros(ids.count, dtype=bool)
    maybe[ids.of_operation[operations["outcome"] != Outcome.NOT_APPLIED]] = True
    for at in np.flatnonzero(there & ~maybe[ids.of_operation]).tolist():
        verdict.add(Rule.FAILED_BUT_APPLIED, f"transfer {id_at(operations, at):032x}")


def _compare(
    operations: Records, log: Records, ours: Ints, theirs: Ints, fields: tuple[str, ...], rule: Rule, verdict: Verdict
) -> None:
    for name in fields:
        sent, stored = operations[name][ours], log[name][theirs]
        differs = sent != stored
        if name.endswith("_account"):
            differs &= sent != 0  # a post or void may leave the accounts to the ledger
        for at in np.flatnonzero(differs).tolist():
            transfer = f"transfer {id_at(operations, int(ours[at])):032x}"
            verdict.add(rule, f"{transfer}: {name} is {sent[at]} for the client, {stored[at]} in the log")


def _check_retries(operations: Records, ids: Ids, answered_rows: Ints, verdict: Verdict) -> None:
    """Check that all answers for one ID are identical, even if no node has that transfer any more."""
    first = np.full(ids.count, -1, dtype=np.int64)
    numbers = ids.of_operation[answered_rows]
    first[numbers[::-1]] = answered_rows[::-1]
    again = np.flatnonzero(first[numbers] != answered_rows)
    mine, before = operations[list(RESULT)][answered_rows[again]], operations[list(RESULT)][first[numbers[again]]]
    for at in np.flatnonzero(mine != before).tolist():
        verdict.add(Rule.RETRY_DIFFERS, f"transfer {id_at(operations, int(answered_rows[again[at]])):032x}")


def _check_phantoms(evidence: Evidence, log: Records, ids: Ids, verdict: Verdict) -> None:
    """Check that the log has no transfer that no client sent, counting only the clients' own accounts if those are
    given.
    """
    sent = np.zeros(ids.count, dtype=bool)
    sent[ids.of_operation] = True
    strange = ~sent[ids.of_logged]
    if evidence.own_accounts:
        own = np.array(sorted(evidence.own_accounts), dtype=np.uint64)
        strange &= np.isin(log["debit_account"], own) | np.isin(log["credit_account"], own)
    for row in np.flatnonzero(strange).tolist():
        verdict.add(Rule.PHANTOM, _place(log, row))


def _check_repeats(evidence: Evidence, log: Records, verdict: Verdict) -> None:
    """Check that a repeated transfer in the log follows the original and has the same content and outcome."""
    for node, repeats in evidence.repeats.items():
        ids = _number_ids(repeats, log)
        first = ids.row_in_log[ids.of_operation]
        order, before = order_of(repeats), order_of(log)
        for row in np.flatnonzero((first < 0) | (before[first] >= order)).tolist():
            verdict.add(
                Rule.RETRY_DIFFERS, f"{node}: {id_at(repeats, row):032x} is marked as a retry, but has no original"
            )
        known = np.flatnonzero(first >= 0)
        fields = [*CONTENT, "status", *BALANCES]
        for at in np.flatnonzero(repeats[fields][known] != log[fields][first[known]]).tolist():
            verdict.add(Rule.RETRY_DIFFERS, f"{node}: {id_at(repeats, int(known[at])):032x} was decided otherwise")


def _spans(operations: Records, ids: Ids) -> tuple[Ints, Ints]:
    """Return each ID's interval from its first attempt to its first answer. An ID that nobody sent spans all time."""
    invoked_ns = np.full(ids.count, NEVER_NS, dtype=np.int64)
    completed_ns = np.full(ids.count, NEVER_NS, dtype=np.int64)
    np.minimum.at(invoked_ns, ids.of_operation, operations["invoked_ns"])
    acknowledged = operations["outcome"] == Outcome.ACKNOWLEDGED
    np.minimum.at(completed_ns, ids.of_operation[acknowledged], operations["completed_ns"][acknowledged])
    invoked_ns[invoked_ns == NEVER_NS] = 0
    return invoked_ns, completed_ns


def _check_model(evidence: Evidence, log: Records, expired: Records, verdict: Verdict) -> Ints:
    """Replay the log in the model and compare the results. Return the effects of time-outs (see model.replay)."""
    books = Books(evidence.guarded, evidence.opening_minor)
    replayed = replay(books, log, expired)
    for text in replayed.wrong_time_outs:
        verdict.add(Rule.TIME_OUT_WRONG, text)
    expected = np.array(replayed.expected, dtype=np.int64).reshape(-1, 5)
    wrong = expected[:, 0] != log["status"]
    for row in np.flatnonzero(wrong).tolist():
        transfer = _place(log, row)
        verdict.add(Rule.STATUS_WRONG, f"{transfer}: status {log['status'][row]}, must be {expected[row, 0]}")
    for column, name in enumerate(BALANCES, 1):
        for row in np.flatnonzero((expected[:, column] != log[name]) & ~wrong).tolist():
            transfer = _place(log, row)
            verdict.add(Rule.BALANCE_WRONG, f"{transfer}: {name} {log[name][row]}, must be {expected[row, column]}")
    _check_below_zero(evidence, log, verdict)
    for account, balance_minor in evidence.final_balances_minor.items():
        mine_minor = books.balance_minor.get(account, 0)
        if mine_minor != balance_minor:
            verdict.add(Rule.FINAL_BALANCE_WRONG, f"account {account}: has {balance_minor}, must have {mine_minor}")
    total_minor = sum(evidence.final_balances_minor.values()) + evidence.aside_minor
    if total_minor:
        verdict.add(Rule.NOT_CONSERVED, f"all balances together are {total_minor}, must be 0")
    return np.array(replayed.timed_out, dtype=np.int64).reshape(-1, 4)


def _check_below_zero(evidence: Evidence, log: Records, verdict: Verdict) -> None:
    guarded = np.array(sorted(evidence.guarded), dtype=np.uint64)
    low = (log["debit_available_minor"] < 0) & np.isin(log["status"], GOOD) & np.isin(log["debit_account"], guarded)
    for row in np.flatnonzero(low).tolist():
        verdict.add(Rule.BELOW_ZERO, f"account {log['debit_account'][row]} at position {log['position'][row]}")
