"""This module keeps a map from account numbers to bytes in memory, and makes it durable as a log in the database.

Updating a row for each account would rewrite a page for each, and hold SQLite's write lock for most of every second.
Instead, a commit appends the changed values as a few rows. Once more than half of the log is outdated, each commit also
deletes the oldest rows and appends their current values again.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import msgspec
import sqlalchemy as sa

from console.database.engine import Database
from console.database.tables.monitoring import monitoring_state as log

VALUES_IN_ROW_MAX = 2_000
SLACK_BYTES = 1 << 20  # the log may exceed twice the size of its current values by this much
_KEY_BYTES = 8  # about what a value's key and length add to it
_DECODER = msgspec.msgpack.Decoder(dict[int, bytes])


class StateLog:
    def __init__(self, database: Database) -> None:
        """Read the log."""
        self._database = database
        self.values: dict[int, bytes] = {}
        self._rows: deque[tuple[int, int]] = deque()  # the number and size of each row, oldest first
        with database.reading() as db:
            for number, content in db.execute(log.select().order_by(log.c.number).execution_options(yield_per=8)):
                self.values.update(_DECODER.decode(content))
                self._rows.append((number, len(content)))
        self._stored_bytes = sum(size for _, size in self._rows)
        self._current_bytes = sum(map(len, self.values.values())) + _KEY_BYTES * len(self.values)

    def update(self, values: dict[int, bytes]) -> Callable[[sa.Connection], None]:
        """Change the map, and return the function that stores the change. If that fails, discard this object."""
        changed = {key: value for key, value in values.items() if self.values.get(key) != value}
        for key, value in changed.items():
            before = self.values.get(key)
            self._current_bytes += len(value) - (-_KEY_BYTES if before is None else len(before))
        self.values.update(changed)
        last = self._rows[-1][0] if self._rows else 0
        deleted_to = self._reclaim(changed)
        items = list(changed.items())
        rows = []
        for number, at in enumerate(range(0, len(items), VALUES_IN_ROW_MAX), last + 1):
            content = msgspec.msgpack.encode(dict(items[at : at + VALUES_IN_ROW_MAX]))
            rows.append({"number": number, "content": content})
            self._rows.append((number, len(content)))
            self._stored_bytes += len(content)

        def write(db: sa.Connection) -> None:
            if deleted_to:
                db.execute(log.delete().where(log.c.number <= deleted_to))
            if rows:
                db.execute(log.insert(), rows)

        return write

    def _reclaim(self, changed: dict[int, bytes]) -> int:
        """Add the current values of the oldest rows to `changed`, and return the last row that may be deleted, or 0.

        It frees at most about three times what the commit adds, so that no commit is much larger than the others.
        """
        budget_bytes, deleted_to = 3 * (sum(map(len, changed.values())) + _KEY_BYTES * len(changed)), 0
        while budget_bytes > 0 and self._stored_bytes > 2 * self._current_bytes + SLACK_BYTES:
            deleted_to, size = self._rows.popleft()
            budget_bytes, self._stored_bytes = budget_bytes - size, self._stored_bytes - size
        if deleted_to:
            with self._database.reading() as db:
                for content in db.scalars(sa.select(log.c.content).where(log.c.number <= deleted_to)).all():
                    changed.update(item for item in _DECODER.decode(content).items() if self.values[item[0]] == item[1])
        return deleted_to
