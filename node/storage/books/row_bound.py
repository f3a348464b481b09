"""Limits how many account rows a node keeps in its own memory.

Those rows are the ones with unstored changes. The limit is enforced by storing more of them and, as a last resort, by
making entries wait for a checkpoint.

The limit is a share of all accounts, because a chunk is always written whole. At one fifth, about every third row that
is written has changed, whatever the ledger's size. A smaller share saves memory and shortens start-up, but costs more
writes.
"""

from __future__ import annotations

from dataclasses import dataclass

HELD_PERCENT, ALL_PERCENT = 20, 100
HELD_ROWS_MIN = 1_000_000  # a ledger up to this size never writes rows just to save memory
STEP_ROWS_MAX = 32_768  # this many rows above the target make a checkpoint due
ROOM_STEPS = 8  # headroom below the limit, for rows that change during checkpoints
EARLY_ROWS_MAX = 2 * STEP_ROWS_MAX  # the most extra rows in one checkpoint, because an entry may wait for it


@dataclass(frozen=True, slots=True)
class RowBound:
    percent: int = HELD_PERCENT
    rows_min: int = HELD_ROWS_MIN

    @property
    def keeps_all(self) -> bool:
        """Return whether rows stay in memory even after they are stored. Reloading one costs more than a transfer."""
        return self.percent >= ALL_PERCENT

    def most(self, accounts: int) -> int:
        return max(self.rows_min, accounts * self.percent // 100)

    def _step(self, accounts: int) -> int:
        return min(self.most(accounts) // (4 * ROOM_STEPS), STEP_ROWS_MAX)

    def left_changed(self, accounts: int) -> int:
        """Return how many changed rows a checkpoint may leave unstored."""
        most = self.most(accounts)
        return most - ROOM_STEPS * self._step(accounts) if accounts > most else most

    def is_due(self, accounts: int, held: int) -> bool:
        """Return whether so many rows are in memory that a checkpoint should start."""
        return held > self.left_changed(accounts) + self._step(accounts)

    def is_full(self, accounts: int, held: int, held_at_checkpoint: int) -> bool:
        """Return whether the next entry must wait for a checkpoint.

        A node that starts with too many rows, for example after the setting was lowered, may still add one step of rows
        for each checkpoint until it is back under the limit.
        """
        return held > self.most(accounts) and held - held_at_checkpoint >= self._step(accounts)
