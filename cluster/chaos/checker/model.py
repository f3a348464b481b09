"""Models a double-entry ledger in plain Python, to compute the expected outcome of every transfer in the log.

It covers what a chaos run sends: transfers, linked chains, pending, post, void and time-out, and the overdraft rule.
An atomic group is one chain. The model has no records, so it accepts that an outdated write refuses a whole group.
"""

from __future__ import annotations

import heapq
from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np

from cluster.chaos.checker.records import Records, order_at, position_of

LINKED, PENDING, POST, VOID = 1, 2, 4, 8
OK, CHAIN_FAILED = 0, 10
ID_USED, ID_OUTSIDE_CHAIN = 22, 23
OF_USED_IDS = (ID_USED, ID_OUTSIDE_CHAIN)
PENDING_NOT_FOUND, PENDING_WAS_REFUSED, NOT_PENDING = 60, 61, 62
ALREADY_POSTED, ALREADY_VOIDED, TIMED_OUT, TOO_MUCH = 66, 67, 68, 69
DEBITS_EXCEED_CREDITS = 107
REFUSED_BY_FRAUD, HELD_FOR_REVIEW = 120, 121
GOOD = (OK, HELD_FOR_REVIEW)
FRAUD_HOLDS, FRAUD_REFUSES = (2, 5), 3  # Values of FraudDecision.
HELD_S = 86_400
BY_FRAUD_HELD, BY_FRAUD_REFUSED = 1 << 16, 1 << 17  # The model's own flags, above the client's 16 bits.
_WAITING, _POSTED, _VOIDED, _EXPIRED = 1, 2, 3, 4
_ENDED = {_POSTED: ALREADY_POSTED, _VOIDED: ALREADY_VOIDED, _EXPIRED: TIMED_OUT}
_SECOND_NS = 1_000_000_000
_NEVER = (1 << 63) - 1
Row = tuple[int, int, int, int, int, int]  # id, debit, credit, amount, flags and decision, id of the pending one
Expected = tuple[int, int, int, int, int]  # The status, then the four balances, which are zero for a refusal.


@dataclass(slots=True)
class Held:
    debit: int
    credit: int
    amount_minor: int
    state: int = _WAITING


class Books:
    def __init__(self, guarded: frozenset[int], opening_minor: Mapping[int, int]) -> None:
        self._guarded = guarded
        self.balance_minor: dict[int, int] = dict(opening_minor)
        self.reserved_minor: dict[int, int] = dict.fromkeys(opening_minor, 0)
        self.held: dict[int, Held] = {}
        self._seen: dict[int, int] = {}  # The status of every decided transfer, by ID.
        self._first: dict[int, Row] = {}  # The first transfer with each ID.

    def open(self, account: int) -> None:
        if account not in self.balance_minor:
            self.balance_minor[account] = self.reserved_minor[account] = 0

    def apply(self, number: int, debit: int, credit: int, amount_minor: int, flags: int, pending: int) -> Expected:
        """Decide one transfer outside of any chain, or one member of a chain."""
        if flags & (POST | VOID):
            held = self.held.get(pending)
            status = self._check_end(held, pending, amount_minor, flags)
            if status or held is None:
                return (status, 0, 0, 0, 0)
            self._end(held, (amount_minor or held.amount_minor) if flags & POST else 0, flags)
            debit, credit = held.debit, held.credit
        else:
            if debit in self._guarded and self.balance_minor[debit] - self.reserved_minor[debit] < amount_minor:
                return (DEBITS_EXCEED_CREDITS, 0, 0, 0, 0)
            if flags & BY_FRAUD_REFUSED:
                return (REFUSED_BY_FRAUD, 0, 0, 0, 0)
            self._move(number, debit, credit, amount_minor, flags)
        balance, reserved = self.balance_minor, self.reserved_minor
        d, c = balance[debit], balance[credit]
        status = HELD_FOR_REVIEW if flags & BY_FRAUD_HELD else OK
        return (status, d, d - reserved[debit], c, c - reserved[credit])

    def remember(self, row: Row, status: int) -> None:
        """Record the first use of an ID, even if that transfer was refused."""
        if self._first.setdefault(row[0], row) is row:
            self._seen[row[0]] = OK if status in GOOD else status

    def used_ids(self, rows: list[Row], statuses: list[int]) -> list[Expected] | None:
        """Return the expected results of a chain that reuses an ID, or None if all its IDs are new.

        The log lacks some fields of a transfer, so if the logged fields match, either "ID used" status may be right.
        The node's choice in `statuses` is then accepted.
        """
        if not any(row[0] in self._first for row in rows):
            return None
        answers: list[Expected] = []
        for row, status in zip(rows, statuses, strict=True):
            first = self._first.get(row[0])
            right = CHAIN_FAILED if first is None else ID_USED
            if first is not None and _sent(first) == _sent(row) and status in OF_USED_IDS:
                right = status
            answers.append((right, 0, 0, 0, 0))
        return answers

    def _move(self, number: int, debit: int, credit: int, amount_minor: int, flags: int) -> None:
        if flags & PENDING:
            self.reserved_minor[debit] += amount_minor
            self.held[number] = Held(debit, credit, amount_minor)
        else:
            self.balance_minor[debit] -= amount_minor
            self.balance_minor[credit] += amount_minor

    def _check_end(self, held: Held | None, pending: int, amount_minor: int, flags: int) -> int:
        if held is None:
            seen = self._seen.get(pending)
            return PENDING_NOT_FOUND if seen is None else PENDING_WAS_REFUSED if seen else NOT_PENDING
        if held.state != _WAITING:
            return _ENDED[held.state]
        return TOO_MUCH if flags & POST and amount_minor > held.amount_minor else OK

    def _end(self, held: Held, posted_minor: int, flags: int) -> None:
        self.reserved_minor[held.debit] -= held.amount_minor
        self.balance_minor[held.debit] -= posted_minor
        self.balance_minor[held.credit] += posted_minor
        held.state = _POSTED if flags & POST else _VOIDED

    def undo(self, number: int, debit: int, credit: int, amount_minor: int, flags: int, pending: int) -> None:
        if flags & (POST | VOID):
            held = self.held[pending]
            posted_minor = (amount_minor or held.amount_minor) if flags & POST else 0
            self.reserved_minor[held.debit] += held.amount_minor
            self.balance_minor[held.debit] += posted_minor
            self.balance_minor[held.credit] -= posted_minor
            held.state = _WAITING
        elif flags & PENDING:
            self.reserved_minor[debit] -= amount_minor
            del self.held[number]
        else:
            self.balance_minor[debit] += amount_minor
            self.balance_minor[credit] -= amount_minor


@dataclass(slots=True)
class Replayed:
    expected: list[Expected] = field(default_factory=list)  # The expected result of each logged transfer.
    wrong_time_outs: list[str] = field(default_factory=list)
    # For each time-out: the account, the place in the order, and the balance and available balance afterwards.
    timed_out: list[tuple[int, int, int, int]] = field(default_factory=list)


class _TimeOuts:
    """Checks the time-outs that the nodes applied against those that were due, in order of time and log position."""

    def __init__(self, books: Books, expired: Records, replayed: Replayed) -> None:
        self._books, self._replayed = books, replayed
        self._listed: list[tuple[int, int, int, int]] = expired.tolist()
        self._next = 0
        self._due: list[tuple[int, int, int]] = []  # Due time, the pending transfer's place, and its ID.
        self.next_position = self._listed[0][0] if self._listed else _NEVER
        self.next_ns = _NEVER

    def wait(self, number: int, order: int, due_ns: int) -> None:
        heapq.heappush(self._due, (due_ns, order, number))
        self.next_ns = self._due[0][0]

    def upto(self, position: int, timestamp_ns: int) -> None:
        """Apply and check all time-outs up to this log entry. They precede the entry's transfers."""
        while self._next < len(self._listed) and self._listed[self._next][0] <= position:
            at, when_ns, pending_position, offset = self._listed[self._next]
            self._next += 1
            self._check_listed(at, when_ns, order_at(pending_position, offset))
        self.next_position = self._listed[self._next][0] if self._next < len(self._listed) else _NEVER
        while (top := self._top()) is not None and top[0] <= timestamp_ns:
            self._wrong(f"position {position}: the reservation of {position_of(top[1])} is due, and has not timed out")
            self._end(position, heapq.heappop(self._due)[2])
        self.next_ns = self._due[0][0] if self._due else _NEVER

    def _check_listed(self, position: int, when_ns: int, order: int) -> None:
        top = self._top()
        if top is None or top[1] != order:
            due = position_of(top[1]) if top else "nothing"
            self._wrong(f"position {position}: {position_of(order)} timed out, {due} is next")
            return
        if top[0] > when_ns:
            early_s = (top[0] - when_ns) / 1e9
            self._wrong(f"position {position}: {position_of(order)} timed out {early_s:.3f} s too early")
        self._end(position, heapq.heappop(self._due)[2])

    def _top(self) -> tuple[int, int, int] | None:
        while self._due and self._books.held[self._due[0][2]].state != _WAITING:
            heapq.heappop(self._due)
        return self._due[0] if self._due else None

    def _end(self, position: int, number: int) -> None:
        books = self._books
        held = books.held[number]
        held.state = _EXPIRED
        books.reserved_minor[held.debit] -= held.amount_minor
        for account in (held.debit, held.credit):
            balance = books.balance_minor[account]
            state = (account, order_at(position), balance, balance - books.reserved_minor[account])
            self._replayed.timed_out.append(state)

    def _wrong(self, text: str) -> None:
        self._replayed.wrong_time_outs.append(text)


def replay(books: Books, log: Records, expired: Records) -> Replayed:
    """Replay the ordered log in the model, and return the expected results and time-outs."""
    replayed = Replayed()
    time_outs = _TimeOuts(books, expired, replayed)
    flags, timeouts_s = _as_decided(log)
    rows, expected = _rows(log, flags), replayed.expected
    is_grouped, is_linked = _chains(log)
    positions, times = log["position"].tolist(), log["timestamp_ns"].tolist()
    for account in {*log["debit_account"].tolist(), *log["credit_account"].tolist()}:
        books.open(account)
    is_timed = ((flags & PENDING != 0) & (timeouts_s != 0)).tolist()
    at, count = 0, len(rows)
    apply, remember, first = books.apply, books.remember, books._first
    statuses = log["status"].tolist()
    while at < count:
        if time_outs.next_position <= positions[at] or time_outs.next_ns <= times[at]:
            time_outs.upto(positions[at], times[at])
        end = at
        if is_linked[at] or is_grouped[at]:
            while end + 1 < count and is_linked[end]:
                end += 1
            expected += _chain(books, rows[at : end + 1], statuses[at : end + 1], is_group=is_grouped[at])
        elif rows[at][0] in first:
            expected += books.used_ids([rows[at]], [statuses[at]]) or []
        else:
            answer = apply(*rows[at])
            remember(rows[at], answer[0])
            expected.append(answer)
        for row in range(at, end + 1) if end > at or is_timed[at] else ():
            if is_timed[row] and expected[row][0] in GOOD:
                order = order_at(positions[row], int(log["offset"][row]))
                time_outs.wait(rows[row][0], order, times[row] + int(timeouts_s[row]) * _SECOND_NS)
        at = end + 1
    time_outs.upto(_NEVER, 0)
    return replayed


def _chains(log: Records) -> tuple[list[bool], list[bool]]:
    """Return whether each transfer belongs to an atomic group, and whether it shares the fate of the next one."""
    # The runs that earlier releases saved have no groups.
    groups = log["group"] if "group" in (log.dtype.names or ()) else np.zeros(len(log), np.uint32)
    is_grouped, is_linked, positions = groups != 0, log["flags"] & LINKED != 0, log["position"]
    is_linked[:-1] |= is_grouped[:-1] & (groups[:-1] == groups[1:]) & (positions[:-1] == positions[1:])
    return is_grouped.tolist(), is_linked.tolist()


def _as_decided(log: Records) -> tuple[Records, Records]:
    """Return each transfer's flags and time-out as modified by the fraud decision.

    A chain with a refused member is never held, so its other members are decided as they were sent.
    """
    held, refused = np.isin(log["decision"], FRAUD_HOLDS), log["decision"] == FRAUD_REFUSES
    is_linked = log["flags"] & LINKED != 0
    chains = np.cumsum(np.concatenate([[0], ~is_linked[:-1]]))[: len(log)]  # Each row's chain number.
    held &= ~np.isin(chains, chains[refused])
    flags = log["flags"].astype(np.int64) | held * (PENDING | BY_FRAUD_HELD) | refused * BY_FRAUD_REFUSED
    return flags, np.where(held, HELD_S, log["timeout_s"])


def _rows(log: Records, flags: Records) -> list[Row]:
    columns = [log[name].tolist() for name in ("id_hi", "id_lo", "debit_account", "credit_account", "amount_minor")]
    columns += [flags.tolist(), *(log[name].tolist() for name in ("pending_id_hi", "pending_id_lo"))]
    return [
        (high << 64 | low, debit, credit, amount, flags, pending_high << 64 | pending_low)
        for high, low, debit, credit, amount, flags, pending_high, pending_low in zip(*columns, strict=True)
    ]


def _sent(row: Row) -> Row:
    """Return the row as the client sent it, without the fraud decision."""
    return (*row[:4], row[4] & 0xFFFF, row[5])


def _chain(books: Books, rows: list[Row], statuses: list[int], *, is_group: bool) -> list[Expected]:
    """Apply a linked chain atomically, and return each member's expected result."""
    refused = books.used_ids(rows, statuses)
    if refused is None and is_group and set(statuses) == {CHAIN_FAILED}:
        refused = [(CHAIN_FAILED, 0, 0, 0, 0)] * len(rows)
    answers = refused or _apply_chain(books, rows)
    for row, answer in zip(rows, answers, strict=True):
        books.remember(row, answer[0])
    return answers


def _apply_chain(books: Books, rows: list[Row]) -> list[Expected]:
    answers: list[Expected] = []
    for at, row in enumerate(rows):
        answers.append(answer := books.apply(*row))
        if answer[0] not in GOOD:
            for done in reversed(rows[:at]):
                books.undo(*done)
            return [(answer[0] if i == at else CHAIN_FAILED, 0, 0, 0, 0) for i in range(len(rows))]
    return answers
