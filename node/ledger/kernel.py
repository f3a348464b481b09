"""Applies a batch of transfers to the account rows, and counts them by kind and outcome for the metrics.

The kernel uses only integers, and no clock, I/O or randomness. It counts while the batch is still in the CPU cache.

All arrays are C-contiguous int64. `words` is the batch with shape (n, 16), and `outcomes` has shape (n, 8). `columns`
is the row pool of rows.py, and `dirty` holds its change marks. `places` maps an account number to its row in the pool,
and must contain every account that `accounts_named` lists. Records, pending transfers and fraud features hold account
numbers, never pool rows.

IDs are compared as two words. The caller supplies what is known about them. `known_refs` gives the reference at which
each ID was seen before, including earlier in this batch, or 0. `known_same` is 1 if an earlier batch had that ID with
identical content. `scored` is 1 if the leader wrote the `scoring` fields (see records.py), and 0 if the clients did.

In a linked chain, the IDs are checked first for retries and reuse. Each member is then validated and applied on top of
the previous ones, and the first broken rule rolls them all back. After the last member, the chain can no longer fail,
and the accounts' history links and fraud features are updated.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from node.ledger.columns import CHANGED
from node.ledger.compiled import inlined, njit
from node.ledger.features import note_transfer
from node.ledger.fraud_stops import note_end
from node.ledger.history import Int64s
from node.ledger.layout import (
    ACTIVE,
    AMOUNT,
    C_PENDING,
    C_POSTED,
    CHAIN_FAILED,
    CHAIN_OPEN,
    CREDIT,
    D_PENDING,
    D_POSTED,
    DEBIT,
    DUPLICATE,
    EXPIRED,
    HELD,
    HELD_CODE,
    ID_HI,
    ID_LO,
    LAST,
    LEDGER,
    LINKED,
    O_CREDIT_BALANCE,
    O_CREDIT_PREVIOUS,
    O_DEBIT_BALANCE,
    O_DEBIT_PREVIOUS,
    O_ORIGINAL,
    O_STATUS,
    OK,
    P_AMOUNT,
    P_CODE,
    P_CREDIT,
    P_DEBIT,
    P_EXPIRES_NS,
    P_LEDGER,
    P_REF,
    P_STATE,
    PENDING,
    PENDING_HI,
    PENDING_LO,
    POST,
    POSTED,
    REFERENCE,
    REFUSE,
    REFUSED,
    VOID,
    VOIDED,
    W_CODE_FLAGS,
    W_TIMEOUT_LEDGER,
    decision_of,
    flags_of,
    i64,
    is_held,
    may_expire,
)
from node.ledger.prefetch import FETCHED_AHEAD, prefetch_item, prefetch_row
from node.ledger.records import OFFSET_BITS, OutcomeFlag
from node.ledger.row_kernels import place_of
from node.ledger.rules import (
    FRAUD_REFUSED,
    check_absent_pending,
    check_accounts,
    check_form,
    check_pending,
    is_imposed,
)
from node.ledger.ruleset import RELATIONS
from node.ledger.tables import check_ids, copy_first_outcomes, find_id, find_pending, insert_pending
from node.ledger.usage import B_ACCOUNT, TIER, TIER_MASK, count, give_back, has_rules, is_counted, restore, returned_day

COUNTED_KINDS = ("single", "pending", "post", "void")  # chosen by the transfer's flags
COUNTED_OUTCOMES = ("ok", "refused", "duplicate")
_DUPLICATE = int(OutcomeFlag.DUPLICATE)


@inlined
def _write_balances(columns: Any, outcomes: Any, i: int, debit: int, credit: int) -> None:
    for row, at in ((debit, O_DEBIT_BALANCE), (credit, O_CREDIT_BALANCE)):
        balance = columns[row, C_POSTED] - columns[row, D_POSTED]
        outcomes[i, at] = balance
        outcomes[i, at + 1] = balance - columns[row, D_PENDING]


@njit
def _end_pending(columns: Any, debit: int, credit: int, row: Any, posted_minor: int, state: int, before: Any) -> None:
    """Release a pending transfer's reservation, and move `posted_minor` of it."""
    reserved = row[P_AMOUNT]
    columns[debit, D_PENDING] -= reserved
    columns[credit, C_PENDING] -= reserved
    columns[debit, D_POSTED] += posted_minor
    columns[credit, C_POSTED] += posted_minor
    row[P_STATE] = state
    counted_day = (row[P_LEDGER] >> 32) - 1
    if counted_day >= 0 and posted_minor < reserved:
        give_back(columns, debit, reserved - posted_minor, counted_day, before)
    elif counted_day < -1 and posted_minor > 0:
        give_back(columns, credit, posted_minor, -counted_day - 2, before)


@inlined
def _move(columns: Any, debit: int, credit: int, amount: int, pending: bool) -> None:
    if pending:
        columns[debit, D_PENDING] += amount
        columns[credit, C_PENDING] += amount
    else:
        columns[debit, D_POSTED] += amount
        columns[credit, C_POSTED] += amount


@inlined
def _apply_one(
    columns: Any, places: Any, words: Any, scored: int, outcomes: Any, i: int, position: int, timestamp_ns: int,
    ids: Any, pending_keys: Any, pending_rows: Any, pending_at: Any, tiers: Any, usage: Any, frozen: int,
) -> int:  # fmt: skip
    """Validate and apply one transfer, and return its status. `pending_at[i]` and `usage[i]` record how to undo it."""
    status = check_form(words, i, scored)
    if status != OK:
        return status
    flags, amount = flags_of(words, i), words[i, AMOUNT]
    if flags & (POST | VOID):
        at = find_pending(pending_keys, pending_rows, words[i, PENDING_LO], words[i, PENDING_HI])
        if at < 0:
            ref = find_id(ids[0], ids[1], ids[2], ids[3], words[i, PENDING_LO], words[i, PENDING_HI])
            return check_absent_pending(outcomes, i, ref, position)
        row = pending_rows[at]
        status = check_pending(words, i, row)
        if status != OK:
            return status
        posted = i64(0)
        if flags & POST:
            posted = amount if amount != 0 else row[P_AMOUNT]
        debit, credit = place_of(places, row[P_DEBIT]), place_of(places, row[P_CREDIT])
        _end_pending(columns, debit, credit, row, posted, POSTED if flags & POST else VOIDED, usage[i])
        pending_at[i] = at
        outcomes[i, O_ORIGINAL] = row[P_REF]
        _write_balances(columns, outcomes, i, debit, credit)
        return OK
    debit, credit = place_of(places, words[i, DEBIT]), place_of(places, words[i, CREDIT])
    status = check_accounts(columns, debit, credit, words, i, timestamp_ns, tiers, frozen)
    if status != OK:
        return status
    decision = decision_of(words, i, scored)
    if decision == REFUSE:
        return FRAUD_REFUSED
    _move(columns, debit, credit, amount, (flags & PENDING) != 0)
    code = words[i, W_CODE_FLAGS] & 0xFFFF
    counted_day = i64(-1)
    if columns[debit, TIER] & TIER_MASK and is_counted(code, tiers):
        counted_day = count(columns, tiers, debit, amount, usage[i])
    day_before = returned_day(code, words[i, REFERENCE], tiers)
    if day_before >= 0:
        if flags & PENDING:
            counted_day = -day_before - 2
        else:
            give_back(columns, credit, amount, day_before, usage[i])
    if flags & PENDING:
        at = insert_pending(pending_keys, pending_rows, words[i, ID_LO], words[i, ID_HI])
        timeout_s = words[i, W_TIMEOUT_LEDGER] & 0xFFFFFFFF
        row = pending_rows[at]
        row[P_STATE], row[P_REF] = ACTIVE, (position << OFFSET_BITS) | i
        row[P_DEBIT], row[P_CREDIT], row[P_AMOUNT] = words[i, DEBIT], words[i, CREDIT], amount
        row[P_EXPIRES_NS] = timestamp_ns + timeout_s * 1_000_000_000 if timeout_s != 0 else 0
        row[P_LEDGER], row[P_CODE] = columns[debit, LEDGER], code
        row[P_LEDGER] |= (counted_day + 1) << 32
        if is_held(decision):
            row[P_CODE] |= HELD_CODE
        pending_at[i] = at
    _write_balances(columns, outcomes, i, debit, credit)
    return OK


@njit
def _undo_one(
    columns: Any, places: Any, words: Any, outcomes: Any, i: int, pending_rows: Any, pending_at: Any, usage: Any
) -> None:
    flags, amount = flags_of(words, i), words[i, AMOUNT]
    if flags & (POST | VOID):
        row = pending_rows[pending_at[i]]
        posted = i64(0)
        if flags & POST:
            posted = amount if amount != 0 else row[P_AMOUNT]
        debit, credit, reserved = place_of(places, row[P_DEBIT]), place_of(places, row[P_CREDIT]), row[P_AMOUNT]
        columns[debit, D_PENDING] += reserved
        columns[credit, C_PENDING] += reserved
        columns[debit, D_POSTED] -= posted
        columns[credit, C_POSTED] -= posted
        row[P_STATE] = ACTIVE
    else:
        debit, credit = place_of(places, words[i, DEBIT]), place_of(places, words[i, CREDIT])
        _move(columns, debit, credit, -amount, (flags & PENDING) != 0)
        if flags & PENDING:
            pending_rows[pending_at[i], P_STATE] = REFUSED
    if usage[i, B_ACCOUNT] != 0:
        restore(columns, usage[i])
    pending_at[i] = -1
    for at in range(1, 8):
        outcomes[i, at] = 0


@inlined
def _finish_one(
    columns: Any, places: Any, words: Any, scored: int, outcomes: Any, i: int, position: int, timestamp_ns: int,
    pending_rows: Any, pending_at: Any, dirty: Any, tiers: Any,
) -> None:  # fmt: skip
    """Link a transfer into its accounts' history and update the fraud features, once its whole chain has succeeded."""
    if is_held(decision_of(words, i, scored)):
        outcomes[i, O_STATUS] = HELD
    payer, payee = words[i, DEBIT], words[i, CREDIT]
    ends = flags_of(words, i) & (POST | VOID)
    if ends:
        row = pending_rows[pending_at[i]]
        payer, payee = row[P_DEBIT], row[P_CREDIT]
    debit, credit = place_of(places, payer), place_of(places, payee)
    ref = (position << OFFSET_BITS) | i
    outcomes[i, O_DEBIT_PREVIOUS] = columns[debit, LAST]
    outcomes[i, O_CREDIT_PREVIOUS] = columns[credit, LAST]
    columns[debit, LAST] = ref
    columns[credit, LAST] = ref
    dirty[debit] = CHANGED
    dirty[credit] = CHANGED
    code, has_relations = words[i, W_CODE_FLAGS] & 0xFFFF, has_rules(tiers, RELATIONS)
    if is_imposed(code, tiers):
        return
    if not ends:
        note_transfer(
            columns[debit], columns[credit], payer, payee, words[i, AMOUNT], code, timestamp_ns, has_relations,
            may_expire(words, i),
        )  # fmt: skip
    elif has_relations:
        note_end(columns[debit], code, ends)


@njit
def _fail_chain(outcomes: Any, start: int, end: int, culprit: int, status: int) -> None:
    for i in range(start, end):
        outcomes[i, O_STATUS] = status if i == culprit else CHAIN_FAILED


@inlined
def _fetch(columns: Any, places: Any, dirty: Any, words: Any, i: int) -> None:
    for number in (words[i, DEBIT], words[i, CREDIT]):
        at = place_of(places, number)
        prefetch_row(columns, at)
        prefetch_item(dirty, at)


@njit
def accounts_named(words: Any, pending_keys: Any, pending_rows: Any, out: Any) -> None:
    """Write two account numbers for each transfer to `out`, which cover every account that the batch may read.

    If a transfer posts or voids a pending transfer of the same batch, that pending transfer supplies the accounts.
    """
    for i in range(words.shape[0]):
        out[2 * i], out[2 * i + 1] = words[i, DEBIT], words[i, CREDIT]
        if flags_of(words, i) & (POST | VOID):
            at = find_pending(pending_keys, pending_rows, words[i, PENDING_LO], words[i, PENDING_HI])
            if at >= 0:
                out[2 * i], out[2 * i + 1] = pending_rows[at, P_DEBIT], pending_rows[at, P_CREDIT]


@njit
def apply_batch(
    columns: Any, places: Any, words: Any, scored: int, outcomes: Any, position: int, timestamp_ns: int,
    ids: Any, known_refs: Any, known_same: Any, frozen: Any,
    pending_keys: Any, pending_rows: Any, pending_at: Any, dirty: Any, seen: Any, counts: Any, tiers: Any, usage: Any,
) -> None:  # fmt: skip
    """Apply a whole batch of transfers and fill in `outcomes`, which must be zero on entry.

    `ids` is the ID table (slots, ids, refs, top), which already contains the batch's IDs. `pending_at` must be -1 on
    entry, and receives the pending table row that each successful pending, post or void transfer changed. The three
    `counts` are increased by the successful transfers, the duplicates and the inserted pending rows. `tiers` comes from
    `Tiers.rows_at` for the entry's time. `usage` is scratch space for `usage.keep`. `frozen` comes from
    `rules.mark_frozen`.
    """
    n = words.shape[0]
    start = fetched = 0
    while start < n:
        while fetched < n and fetched < start + FETCHED_AHEAD:
            _fetch(columns, places, dirty, words, fetched)
            fetched += 1
        end = start
        while end < n and flags_of(words, end) & LINKED:
            end += 1
        left_open = end == n
        end = min(end + 1, n)
        if check_ids(words, scored, outcomes, start, end, position, known_refs, known_same, seen):
            if left_open:
                _fail_chain(outcomes, start, end, end - 1, CHAIN_OPEN)
            else:
                _apply_chain(
                    columns, places, words, scored, outcomes, start, end, position, timestamp_ns, ids,
                    pending_keys, pending_rows, pending_at, dirty, counts, tiers, usage, frozen,
                )  # fmt: skip
        elif outcomes[start, O_STATUS] == DUPLICATE:
            counts[1] += end - start
            copy_first_outcomes(outcomes, start, end, position)
        start = end


@inlined
def _apply_chain(
    columns: Any, places: Any, words: Any, scored: int, outcomes: Any, start: int, end: int, position: int,
    timestamp_ns: int, ids: Any, pending_keys: Any, pending_rows: Any, pending_at: Any, dirty: Any, counts: Any,
    tiers: Any, usage: Any, frozen: Any,
) -> None:  # fmt: skip
    if end - start > 1:  # a single transfer is never rolled back
        for i in range(start, end):
            usage[i, B_ACCOUNT] = 0
    for i in range(start, end):
        status = _apply_one(
            columns, places, words, scored, outcomes, i, position, timestamp_ns, ids, pending_keys, pending_rows,
            pending_at, tiers, usage, frozen[i],
        )  # fmt: skip
        if pending_at[i] >= 0 and flags_of(words, i) & PENDING:
            counts[2] += 1
        if status != OK:
            for j in range(i - 1, start - 1, -1):
                _undo_one(columns, places, words, outcomes, j, pending_rows, pending_at, usage)
            _fail_chain(outcomes, start, end, i, status)
            return
    # The chain can no longer fail.
    for i in range(start, end):
        _finish_one(
            columns, places, words, scored, outcomes, i, position, timestamp_ns, pending_rows, pending_at, dirty, tiers
        )
    counts[0] += end - start


@njit
def expire_pending(columns: Any, places: Any, row: Any, dirty: Any, before: Any) -> None:
    """Expire an active pending transfer whose time-out has passed, and release its funds."""
    debit, credit = place_of(places, row[P_DEBIT]), place_of(places, row[P_CREDIT])
    _end_pending(columns, debit, credit, row, i64(0), EXPIRED, before)
    dirty[debit] = CHANGED
    dirty[credit] = CHANGED


def new_counts() -> Int64s:
    return np.zeros((len(COUNTED_KINDS), len(COUNTED_OUTCOMES)), dtype=np.int64)


@njit
def count_transfers(words: Any, outcomes: Any, counts: Any) -> None:
    """Add a batch's transfers to `counts[kind, outcome]`."""
    for i in range(words.shape[0]):
        flags, outcome = flags_of(words, i), outcomes[i, 0]
        kind = 0
        if flags & PENDING:
            kind = 1
        elif flags & POST:
            kind = 2
        elif flags & VOID:
            kind = 3
        if (outcome >> 16) & _DUPLICATE:
            counts[kind, 2] += 1
        elif (outcome & 0xFFFF) != 0:
            counts[kind, 1] += 1
        else:
            counts[kind, 0] += 1


def by_kind_and_outcome(counts: Int64s) -> dict[tuple[str, str], int]:
    return {
        (kind, outcome): int(counts[k, o])
        for k, kind in enumerate(COUNTED_KINDS)
        for o, outcome in enumerate(COUNTED_OUTCOMES)
    }
