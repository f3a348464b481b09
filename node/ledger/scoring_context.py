"""Encodes a payment's scoring context: the state that the leader saw, in 32 bits of the payment's record.

From this context and the log, training reconstructs exactly the features that were scored (see fraud/ledger/rounds.py).
Applying an entry does not read it.

- Bits 0..11: the low bits of the scoring time, in ticks.
- Bits 12..19: the low bits of the log position of the accounts' rows.
- Bits 20..21: how many earlier micro-batches were in flight.
- Bit 22: set for the first scored payment of a micro-batch.
- Bits 23..29: a checksum of the first 64 features, never 0.
- Bits 30..31: `WatchOnlyDecision`.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger.columns import Column
from node.ledger.compiled import njit
from node.ledger.features import FEATURE_NAMES, SECOND_FEATURE_COUNT
from node.ledger.overlay import Payments, lay_over
from node.ledger.records import OFFSET_BITS
from node.ledger.statuses import Answer

TICK_NS, TICKS, POSITIONS, ROUNDS_MAX = 4_000_000, 1 << 12, 1 << 8, 3
BEGINS_ROUND, CHECKSUM, WATCHED_SHIFT = 1 << 22, 127 << 23, 30
_STOPS, _LAST = FEATURE_NAMES.index("payer_stops"), int(Column.LAST_REFERENCE)

Rows = npt.NDArray[np.float32]


class WatchOnlyDecision(IntEnum):
    """The decision that the model would have made if it had not been in watch-only mode."""

    ALLOW = 0
    ASK = 1
    HOLD = 2
    REFUSE = 3


def features_and_context(
    columns: Any, position: int, in_flight: Payments, rounds: int, payments: Payments, answers: bytes, now_ns: int
) -> tuple[Rows, npt.NDArray[np.int64]]:
    """Return the features and the scoring context of each payment in a micro-batch.

    `position` must have been applied before this call. `answers` holds each payment's `Answer`, because a challenge
    does not count against the payment that answers it.
    """
    overlay, tick = lay_over(columns, in_flight, payments), now_ns // TICK_NS
    rows = overlay.extract(tick * TICK_NS)
    if answers.strip(b"\0"):
        for at, answer in enumerate(answers):
            rows[at, _STOPS] = 0 if answer == Answer.RIGHT else max(0, rows[at, _STOPS] - bool(answer))
    sights = np.empty(len(rows), np.int64)
    _stamp(rows.view(np.uint32), overlay.rows, position, tick % TICKS | min(rounds, ROUNDS_MAX) << 20, sights)
    return rows, sights


@njit
def _stamp(rows: Any, accounts: Any, position: int, common: int, sights: Any) -> None:
    for i in range(len(accounts)):  # another thread may have applied more meanwhile
        position = max(position, accounts[i, _LAST] >> OFFSET_BITS)
    for i in range(len(rows)):
        total = np.int64(0)
        for k in range(SECOND_FEATURE_COUNT):  # so that the logs of earlier releases still match
            total += np.int64(rows[i, k]) * (k + 1)
        sights[i] = common | (position % POSITIONS) << 12 | (total % 127 + 1) << 23 | (0 if i else BEGINS_ROUND)


def decode_context(sight: int, position: int, proposed_ns: int) -> tuple[int, int, int]:
    """Decode a scoring context into its time, log position and number of micro-batches in flight.

    `position` and `proposed_ns` are those of the entry that contains the payment.
    """
    tick, before = proposed_ns // TICK_NS, position - 1
    return (tick - (tick - sight) % TICKS) * TICK_NS, before - (before - (sight >> 12)) % POSITIONS, sight >> 20 & 3
