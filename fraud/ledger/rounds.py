"""Reconstructs the state that the leader saw when it scored a batch of payments.

The leader scores a batch a few entries before the log contains it, while earlier batches are still in flight. The
replay keeps enough history to rewind to that point, and then calls the leader's own function
(node/ledger/overlay.py).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger import overlay
from node.ledger.columns import COLUMN_COUNT
from node.ledger.overlay import FIELDS, PAYEE, PAYER, Payments
from node.ledger.records import Records

ROWS_KEPT_MAX = 250_000  # 96 MB
Ints = npt.NDArray[np.int64]


class RecentPast:
    def __init__(self) -> None:
        self._changes: deque[tuple[int, Ints, Ints]] = deque()  # position, accounts, their rows before that position
        self._rows_kept = 0
        self._rounds: deque[Payments] = deque(maxlen=overlay.ROUNDS_MAX)

    def keep(self, position: int, accounts: Ints, rows: Ints) -> None:
        """Save these accounts' rows before the entry at `position` changes them."""
        self._changes.append((position, accounts, rows))
        self._rows_kept += len(accounts)
        while self._changes[0][0] < position - overlay.POSITIONS or self._rows_kept > ROWS_KEPT_MAX:
            self._rows_kept -= len(self._changes.popleft()[1])

    def features(
        self, columns: Ints, records: Records, payments: Payments, position: int, proposed_ns: int
    ) -> tuple[overlay.Rows, npt.NDArray[np.bool_]]:
        """Return the next batch's features as the leader saw them, and whether each row matches the leader's
        checksum.
        """
        now_ns, seen, rounds = overlay.decode_context(int(records["sight"][0]), position, proposed_ns)
        in_flight = np.concatenate([payments[:0], *(list(self._rounds)[-rounds:] if rounds else ())])
        named = np.unique(payments[:, [PAYER, PAYEE]])
        today = columns[named]
        for changed_at, accounts, before in reversed(self._changes):
            if changed_at <= seen:
                break
            wanted = np.isin(accounts, named)
            columns[accounts[wanted]] = before[wanted]
        rows, sights = overlay.features_and_context(
            columns, seen, in_flight, rounds, payments, records["answer"].tobytes(), now_ns
        )
        columns[named] = today
        self._rounds.append(payments)
        return rows, (sights ^ records["sight"]) & overlay.CHECKSUM == 0

    def arrays(self) -> dict[str, Any]:
        """Export the state as arrays for `restore`.

        The first column numbers the change or batch that each row belongs to.
        """
        changes = [
            np.column_stack([np.full((len(accounts), 2), (number, position)), accounts, rows])
            for number, (position, accounts, rows) in enumerate(self._changes)
        ]
        rounds = [np.insert(payments, 0, number, axis=1) for number, payments in enumerate(self._rounds)]
        return {
            "changes": np.concatenate([np.zeros((0, 3 + COLUMN_COUNT), np.int64), *changes]),
            "rounds": np.concatenate([np.zeros((0, 1 + FIELDS), np.int64), *rounds]),
        }

    def restore(self, arrays: Mapping[str, Ints]) -> None:
        for part in _parts(arrays["changes"]):
            self.keep(int(part[0, 0]), part[:, 1], part[:, 2:])
        self._rounds.extend(_parts(arrays["rounds"]))


def _parts(table: Ints) -> list[Ints]:
    return np.split(table[:, 1:].copy(), np.flatnonzero(np.diff(table[:, 0])) + 1) if len(table) else []
