"""How many account rows may be in a node's own memory. They are those that were changed and are not stored yet, so the
bound is kept by storing more of them, and at last by letting entries wait for the checkpoint.

It is a share of all accounts, because a chunk is written whole: at a fifth, about every third row that is written has
changed, whatever the size of the ledger. A smaller share saves memory and shortens a start; it costs writes.
"""

from __future__ import annotations

from dataclasses import dataclass

HELD_PERCENT, ALL_PERCENT = 20, 100
HELD_ROWS_MIN = 1_000_000  # a ledger of no more accounts writes nothing for memory's sake
STEP_ROWS_MAX = 32_768  # so many too many make a checkpoint due
ROOM_STEPS = 8  # under the bound, for what changes while checkpoints run
EARLY_ROWS_MAX = 2 * STEP_ROWS_MAX  # that one checkpoint stores before their turn: an entry may have to wait for it


@dataclass(frozen=True, slots=True)
class RowBound:
    percent: int = HELD_PERCENT
    rows_min: int = HELD_ROWS_MIN

    @property
    def keeps_all(self) -> bool:
        """Then a row that was used stays, also once it is stored: fetching it again costs more than a transfer."""
        return self.percent >= ALL_PERCENT

    def most(self, accounts: int) -> int:
        return max(self.rows_min, accounts * self.percent // 100)

    def _step(self, accounts: int) -> int:
        return min(self.most(accounts) // (4 * ROOM_STEPS), STEP_ROWS_MAX)

    def left_changed(self, accounts: int) -> int:
        """How many rows a checkpoint may leave unstored."""
        most = self.most(accounts)
        return most - ROOM_STEPS * self._step(accounts) if accounts > most else most

    def is_due(self, accounts: int, held: int) -> bool:
        """Whether a checkpoint should begin."""
        return held > self.left_changed(accounts) + self._step(accounts)

    def is_full(self, accounts: int, held: int, held_at_checkpoint: int) -> bool:
        """Whether the next entry must wait. A node that starts with too many rows, as after a lower setting, goes on by
        a step for each checkpoint until it is rid of them."""
        return held > self.most(accounts) and held - held_at_checkpoint >= self._step(accounts)
