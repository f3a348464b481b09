"""Remembers ranges of keys that LMDB does not hold, so that looking for a new key seldom needs a transaction.

Every command is looked up before it is applied, and nearly all are new. Keys that grow with time, such as the request
IDs of one round or the numbers of a business's callbacks, fall into the same gap between two stored keys."""

from __future__ import annotations

from typing import Any

GAPS_MAX = 1_024
_BEHIND_ALL = b"\xff" * 512  # longer than any key of LMDB


class Gaps:
    """Holds the last gap that was seen in each family of keys. From any thread.

    Gaps are true only until the next checkpoint, which replaces this object after it commits and before its memtable is
    dropped. So a reader looks in the memtables first, then takes this object, and only then begins a transaction."""

    def __init__(self, environment: Any) -> None:
        self._environment = environment
        self._gaps: dict[str, tuple[bytes, bytes]] = {}

    def first_with(self, database: Any, family: str, prefix: bytes) -> tuple[bytes, bytes] | None:
        """Returns the first stored key that begins with the prefix, and its value. A family lies in one database."""
        gap = self._gaps.get(family)
        if gap is not None and gap[0] <= prefix < gap[1] and not gap[1].startswith(prefix):
            return None
        with self._environment.begin() as txn:
            cursor = txn.cursor(database)
            following = cursor.key() if cursor.set_range(prefix) else b""
            if following and following.startswith(prefix):
                return following, cursor.value()
        if len(self._gaps) >= GAPS_MAX:
            self._gaps.clear()
        self._gaps[family] = prefix, following or _BEHIND_ALL
        return None
