"""Caches ranges of keys that are absent from LMDB, so that looking up a new key rarely needs a transaction.

Every command is looked up before it is applied, and nearly all are new. Keys that increase with time, such as the
request IDs of one write or the numbers of a business's callbacks, fall into the same gap between two stored keys.
"""

from __future__ import annotations

from typing import Any

GAPS_MAX = 1_024
_BEHIND_ALL = b"\xff" * 512  # greater than any LMDB key


class Gaps:
    """A thread-safe cache of the last gap that was found in each family of keys.

    Gaps are valid only until the next checkpoint, which replaces this object after it commits and before its memtable
    is dropped. A reader must therefore search the memtables first, then fetch this object, and only then begin a
    transaction.
    """

    def __init__(self, environment: Any) -> None:
        self._environment = environment
        self._gaps: dict[str, tuple[bytes, bytes]] = {}

    def first_with(self, database: Any, family: str, prefix: bytes) -> tuple[bytes, bytes] | None:
        """Return the first stored key with this prefix and its value, or None. Each family belongs to one database."""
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
