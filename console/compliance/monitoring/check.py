"""This module runs the monitoring rules in the compliance worker, stores their state, and opens cases for alerts."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

import msgspec
import sqlalchemy as sa
from kibubu.compliance.v1 import compliance_pb2, compliance_pb2_grpc
from kibubu.feed.v1 import feed_pb2

from console.compliance.cases.alerts import open_case
from console.compliance.monitoring.activity import Activity, Movement, movements_in
from console.compliance.monitoring.rules import DAY_S, Rules
from console.compliance.monitoring.thresholds import versions
from console.compliance.worker import Check, Write
from console.database.engine import Database
from console.database.tables.compliance import monitoring_state as log
from console.index.tables import place_of, position_and_offset
from kibubu_shared.process.tasks import in_thread

VALUES_IN_ROW_MAX = 2_000
SLACK_BYTES = 1 << 20  # the log may exceed twice the size of its current values by this much
_KEY_BYTES = 8  # about what a value's key and length add to it
_ROW_DECODER = msgspec.msgpack.Decoder(dict[int, bytes])
LOOK_UP_EVERY_S = DAY_S  # an account's ID document and KYC tier may change
LOOK_BACK_S = DAY_S  # payments from before monitoring began fill the rules' periods, but older ones raise no alerts
_ACCOUNTS_IN_CALL_MAX = 2_000
_RESTORES = 0  # this key of the state holds the first lost place of each restore, and no account has the number
_DECODER, _ENCODER = msgspec.msgpack.Decoder(Activity), msgspec.msgpack.Encoder()


class StateLog:
    """A map from account numbers to bytes, which is kept in memory and made durable as a log in the database.

    Updating a row for each account would rewrite a page for each, and hold SQLite's write lock for most of every
    second. Instead, a commit appends the changed values as a few rows. Once more than half of the log is outdated, each
    commit also deletes the oldest rows and appends their current values again.
    """

    def __init__(self, database: Database) -> None:
        """Read the log."""
        self._database = database
        self.values: dict[int, bytes] = {}
        self._rows: deque[tuple[int, int]] = deque()  # the number and size of each row, oldest first
        with database.reading() as db:
            for number, content in db.execute(log.select().order_by(log.c.number).execution_options(yield_per=8)):
                self.values.update(_ROW_DECODER.decode(content))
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
            for (content,) in self._database.rows(sa.select(log.c.content).where(log.c.number <= deleted_to)):
                changed.update(item for item in _ROW_DECODER.decode(content).items() if self.values[item[0]] == item[1])
        return deleted_to


class _Touched(dict[int, Activity]):
    """The records that one batch uses, which are decoded on first use."""

    def __init__(self, stored: dict[int, bytes], restores: list[int]) -> None:
        self._stored, self._restores = stored, restores

    def __missing__(self, account: int) -> Activity:
        encoded, restores = self._stored.get(account), len(self._restores)
        activity = self[account] = Activity(restores=restores) if encoded is None else _DECODER.decode(encoded)
        if activity.restores < restores:
            activity.forget_from(min(self._restores[activity.restores :]))
            activity.restores = restores
        return activity


class TransactionMonitoring(Check):
    async def start(self) -> None:
        self._log = await in_thread(StateLog, self.worker.records)
        encoded = self._log.values.get(_RESTORES)
        self._restores = msgspec.msgpack.decode(encoded, type=list[int]) if encoded else []

    def forget_from(self, db: sa.Connection, position: int) -> None:
        """Note the restore. Each record drops its lost payments when it is next used."""
        self._log.update({_RESTORES: _ENCODER.encode([*self._restores, place_of(position, 0)])})(db)

    async def prepare(self, pages: Sequence[feed_pb2.FollowResponse]) -> Write | None:
        touched, now_ns = _Touched(self._log.values, self._restores), self.worker.time_ns()
        movements, unknown = await in_thread(_read, pages, touched, now_ns // 10**9 - LOOK_UP_EVERY_S)
        if not movements:
            return None
        position, _ = position_and_offset(movements[-1].place)
        for at in range(0, len(unknown), _ACCOUNTS_IN_CALL_MAX):
            numbers = unknown[at : at + _ACCOUNTS_IN_CALL_MAX]
            owners = {one.account_number: one for one in await self.owners_of(numbers, position)}
            for number in numbers:
                _describe(touched, number, owners.get(number), now_ns // 10**9)
        return await in_thread(self._apply, movements, touched, now_ns)

    async def owners_of(self, numbers: list[int], position: int) -> Sequence[compliance_pb2.AccountOwner]:
        request = compliance_pb2.ListAccountOwnersRequest(account_numbers=numbers, position_min=position)
        answer = await self.worker.ask_follower(compliance_pb2_grpc.ComplianceServiceStub, "ListAccountOwners", request)
        return list(answer.owners)

    def _apply(self, movements: list[Movement], touched: _Touched, now_ns: int) -> Write:
        with self.worker.records.reading() as db:
            rules = Rules(touched.__getitem__, versions(db), self.worker.began_ns // 10**9 - LOOK_BACK_S)
        for movement in movements:
            rules.apply(movement)
        store = self._log.update({account: _ENCODER.encode(activity) for account, activity in touched.items()})

        def write(db: sa.Connection) -> None:
            store(db)
            for alert in rules.alerts:
                open_case(db, alert, now_ns)

        return write


def _read(
    pages: Sequence[feed_pb2.FollowResponse], touched: _Touched, fresh_from_s: int
) -> tuple[list[Movement], list[int]]:
    """Return the pages' movements, and those of their accounts that must be looked up."""
    movements = movements_in(pages)
    accounts = {account for one in movements for account in (one.payer, one.payee)}
    return movements, sorted(account for account in accounts if touched[account].looked_up_s <= fresh_from_s)


def _describe(touched: _Touched, number: int, found: compliance_pb2.AccountOwner | None, now_s: int) -> None:
    """Copy the ledger's facts into an account's record. For an account of the operator, nothing is found."""
    found = found or compliance_pb2.AccountOwner()
    activity, created_s = touched[number], found.create_time_ns // 10**9
    if activity.created_s not in (0, created_s):  # a restore has given the number to another account
        activity = touched[number] = Activity(restores=activity.restores)
    activity.kind, activity.ledger, activity.owner = found.kind, found.ledger, found.owner_account
    activity.limit_minor, activity.created_s, activity.looked_up_s = found.payment_limit_minor, created_s, now_s
