"""This module stores the sanctions lists, and the freezes and blocks that confirmed matches cause.

An import replaces one list as a whole, or changes nothing. The worker enforces the freezes and blocks.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import msgspec
import sqlalchemy as sa
from kibubu.compliance.v1.compliance_pb2 import AccountHolder, SetPartyBlockRequest

from console.compliance.sanctions.entries import Entry, SanctionsList
from console.compliance.sanctions.matching import Listed
from console.database.columns import insert_new, upsert
from console.database.engine import Database
from console.database.tables.compliance import sanctions_entries as entries
from console.database.tables.compliance import sanctions_freezes as freezes
from console.database.tables.compliance import sanctions_imports as imports
from console.database.tables.compliance import sanctions_progress
from kibubu_shared.tables.problems import TableError, quoted

REMOVED_PERCENT_MAX = 2  # of a list's entries or names; a file that removes more is probably incomplete
_LIST_NAME = re.compile(r"[A-Z0-9][A-Z0-9_-]{0,23}")
_decode = msgspec.json.Decoder(Entry).decode
FREEZES_LOCK = "sanctions freezes"
OUTSIDE = 0  # the account of a row that blocks an outside party
_OF_MATCH = ("alert", "case_number", "list_name", "reference")


class Imported(NamedTuple):
    list_name: str
    published: str
    entries: int
    names: int
    added: int
    changed: int
    removed: int


def import_list(
    records: Database, found: SanctionsList, name: str, person: str, now_ns: int, *, allows_removals: bool = False
) -> Imported:
    """Replace the list `name`, or by default the one that the files name. Raises TableError."""
    if not _LIST_NAME.fullmatch(name := name.strip().upper() or found.usual_name):
        raise TableError(f"list: must be a name of 1 to 24 letters, digits and hyphens, such as KE, is {quoted(name)}")
    new = {entry.reference: (entry.digest, entry) for entry in found.entries}
    with records.transaction("sanctions lists") as db:
        own = entries.c.list_name == name
        rows = db.execute(sa.select(entries.c.reference, entries.c.digest).where(own, entries.c.is_current))
        old: dict[str, str] = dict(rows.all())
        fresh = {reference: pair for reference, pair in new.items() if old.get(reference) != pair[0]}
        added, removed = len(new.keys() - old.keys()), old.keys() - new.keys()
        names = sum(entry.name_count for entry in found.entries)
        result = Imported(name, found.published, len(new), names, added, len(fresh) - added, len(removed))
        before = db.execute(imports.select().filter_by(list_name=name).order_by(imports.c.number.desc())).first()
        if before is not None and not allows_removals:
            _check_complete(before, result)
        if retired := [{"old": old[one]} for one in (*removed, *(fresh.keys() & old.keys()))]:
            outdated = entries.update().where(own, entries.c.digest == sa.bindparam("old"))
            db.execute(outdated.values(is_current=False), retired)
        upsert(db, entries, [
            {"list_name": name, "digest": digest, "reference": reference, "is_current": True,
             "entry": msgspec.json.encode(entry).decode()}
            for reference, (digest, entry) in fresh.items()
        ])  # fmt: skip
        db.execute(imports.insert().values(**result._asdict(), time_ns=now_ns, person=person))
    return result


def _check_complete(before: sa.Row[Any], new: Imported) -> None:
    advice = "Nothing was changed. Download the list again, or allow removals if the file is right."
    if new.published and new.published < before.published:
        raise TableError(f"The file is from {new.published}, but the list in use is from {before.published}. {advice}")
    lost_names = max(before.names - new.names, 0)
    if max(new.removed / before.entries, lost_names / before.names) * 100 > REMOVED_PERCENT_MAX:
        raise TableError(
            f"The file would remove {new.removed:,} of {before.entries:,} entries from {new.list_name}, and leave "
            f"{new.names:,} of {before.names:,} names, so it may be incomplete. {advice}"
        )


def last_change(db: sa.Connection) -> int:
    """Return the number of the last import that changed anything, or 0 if there is no list."""
    has_changed = imports.c.added + imports.c.changed + imports.c.removed > 0
    return db.scalar(sa.select(sa.func.max(imports.c.number)).where(has_changed)) or 0


def current_entries(db: sa.Connection) -> list[Listed]:
    rows = db.execute(sa.select(entries.c.list_name, entries.c.entry).where(entries.c.is_current))
    return [Listed(name, _decode(entry)) for name, entry in rows]


def entry_of(db: sa.Connection, list_name: str, digest: str) -> Entry:
    """Return the version of an entry that an alert names."""
    return _decode(db.execute(sa.select(entries.c.entry).filter_by(list_name=list_name, digest=digest)).scalar_one())


def is_listed(db: sa.Connection, list_name: str, reference: str) -> bool:
    current = sa.select(entries.c.digest).filter_by(list_name=list_name, reference=reference, is_current=True)
    return db.scalar(current) is not None


def status(db: sa.Connection) -> dict[str, Any]:
    """Describe each list's last import, and how far all accounts have been screened against the current lists."""
    newest = sa.select(sa.func.max(imports.c.number)).group_by(imports.c.list_name)
    rows = db.execute(imports.select().where(imports.c.number.in_(newest)).order_by(imports.c.list_name))
    lists = [dict(row) for row in rows.mappings()]
    progress = db.execute(sanctions_progress.select().filter_by(import_number=last_change(db))).first()
    figures = {"screened_accounts": "after_account", "accounts_total": "accounts_total", "finished_ns": "finished_ns"}
    return {"lists": lists} | {name: getattr(progress, column, 0) for name, column in figures.items()}


def identity_of(holder: AccountHolder) -> tuple[str, ...]:
    """Return what two accounts of one person share, or () without a document. Numbers alone repeat across countries."""
    return (holder.id_kind, holder.id_number, holder.birth_date) if holder.id_number else ()


def add_freezes(db: sa.Connection, match: Mapping[Any, Any], holders: Iterable[AccountHolder], now_ns: int) -> None:
    """Record that these accounts belong to a confirmed match, unless that match's freeze has been lifted."""
    if db.scalar(sa.select(sa.exists().where(freezes.c.alert == match["alert"], freezes.c.lifted_ns > 0))):
        return
    for holder in holders:
        own = {"account": holder.account_number, "opened_ns": holder.create_time_ns, "frozen_ns": now_ns}
        insert_new(db, freezes, {name: match[name] for name in _OF_MATCH} | own)


def add_block(db: sa.Connection, match: Mapping[Any, Any], marks: Iterable[str], now_ns: int) -> sa.Row[Any]:
    """Record that a confirmed match's outside party has these marks, and return the row."""
    own = {"alert": match["alert"], "account": OUTSIDE}
    insert_new(db, freezes, {name: match[name] for name in _OF_MATCH} | own | {"opened_ns": 0, "frozen_ns": now_ns})
    db.execute(freezes.update().filter_by(**own).values(party_marks=" ".join(marks)))
    return db.execute(freezes.select().filter_by(**own)).one()


def block_request(row: sa.Row[Any]) -> SetPartyBlockRequest:
    """The ID includes the time, because a restore of the console's database gives alert numbers out again."""
    marks = () if row.lifted_ns else row.party_marks.split()
    return SetPartyBlockRequest(block_id=f"{row.alert}-{row.frozen_ns}", marks=marks)


def all_freezes(db: sa.Connection) -> list[sa.Row[Any]]:
    """Return every freeze, including lifted ones, newest match first."""
    return list(db.execute(freezes.select().order_by(freezes.c.alert.desc(), freezes.c.account)))


def is_frozen_for(db: sa.Connection, holder: AccountHolder, list_name: str, reference: str) -> bool:
    own = {"account": holder.account_number, "opened_ns": holder.create_time_ns, "lifted_ns": 0}
    return db.scalar(sa.select(freezes.c.alert).filter_by(**own, list_name=list_name, reference=reference)) is not None
