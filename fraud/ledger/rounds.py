"""A leader scores a round some entries before the log has it, behind other rounds that are in flight. The replay keeps
that much of its past, and looks at it with the leader's own function (node/ledger/sight.py)."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger import sight
from node.ledger.columns import COLUMN_COUNT
from node.ledger.overlay import FIELDS, PAYEE, PAYER, Payments
from node.ledger.records import Records

ROWS_KEPT_MAX = 250_000  # 96 MB
Ints = npt.NDArray[np.int64]


class RecentPast:
    def __init__(self) -> None:
        self._changes: deque[tuple[int, Ints, Ints]] = deque()  # position, accounts, their rows before it
        self._rows_kept = 0
        self._rounds: deque[Payments] = deque(maxlen=sight.ROUNDS_MAX)

    def keep(self, position: int, accounts: Ints, rows: Ints) -> None:
        """Before the entry at this position changes these rows."""
        self._changes.append((position, accounts, rows))
        self._rows_kept += len(accounts)
        while self._changes[0][0] < position - sight.POSITIONS or self._rows_kept > ROWS_KEPT_MAX:
            self._rows_kept -= len(self._changes.popleft()[1])

    def features(
        self, columns: Ints, records: Records, payments: Payments, position: int, proposed_ns: int
    ) -> tuple[sight.Rows, npt.NDArray[np.bool_]]:
        """Of the next round, and whether each row has the checksum that the leader noted."""
        now_ns, seen, rounds = sight.seen(int(records["sight"][0]), position, proposed_ns)
        in_flight = np.concatenate([payments[:0], *(list(self._rounds)[-rounds:] if rounds else ())])
        named = np.unique(payments[:, [PAYER, PAYEE]])
        today = columns[named]
        for changed_at, accounts, before in reversed(self._changes):
            if changed_at <= seen:
                break
            wanted = np.isin(accounts, named)
            columns[accounts[wanted]] = before[wanted]
        rows, sights = sight.look(columns, seen, in_flight, rounds, payments, records["answer"].tobytes(), now_ns)
        columns[named] = today
        self._rounds.append(payments)
        return rows, (sights ^ records["sight"]) & sight.CHECKSUM == 0

    def arrays(self) -> dict[str, Any]:
        """For `restore`. The first column says what belongs together."""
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
