"""Maintain the console's records: `python -m console.maintenance --config FILE ACTION`.

`kibubu console`, `kibubu sanctions` and a host's backup timer run this program. It prints its result as JSON.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from sqlalchemy.exc import SQLAlchemyError

from console.access import roster
from console.access.audit_log import AuditLog, anchors_in_ledger, verify
from console.access.roster import Roster
from console.compliance.sanctions import lists
from console.compliance.sanctions.files import read_list
from console.config import ConsoleConfig, load_config
from console.database.columns import upsert
from console.database.engine import Database, Postgres
from console.database.schema import require_newest
from console.database.tables import access, care
from console.database.transfer import export_file, import_file, lock_users
from console.index import search_index, tables
from console.monitoring import fetch_sms, sms_records
from console.records import FILE_NAME, Records
from kibubu_client import KibubuError
from kibubu_shared.admin.access.console_users import OPERATIONS, ConsoleUserError
from kibubu_shared.admin.calls import ask_leader
from kibubu_shared.process import restic
from kibubu_shared.process.config import ConfigError
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions
from ussd_edge.sms.limits import TEXT_LOG_KEPT_S, TEXT_LOG_PLACES_MAX

_TAG = "kibubu-console"
_ON_HOST = "(host)"  # the person in the audit log; no user can have this name
_CURRENT_S = 86_400
_DAY_NS = 86_400 * 10**9
_REPAIR_ADVICE = "if the repository is damaged, see docs/operate/console-database.md#repair-the-repository"
_KEPT = ("--keep-hourly=48", "--keep-daily=35", "--keep-monthly=120")
_EXPECTED = (restic.BackupError, ConfigError, ConsoleUserError, SQLAlchemyError, KibubuError, TableError, OSError)


def export_records(
    records: Database, index: Database, outboxes: Sequence[str], accounts: Sequence[int], now_ns: int
) -> dict[str, Any]:
    """Return the notes and SMS records of each account, and a list of what could not be read.

    This is for a customer's data export, so it never reads the audit log, fraud cases or compliance tables.
    """
    found, missing = {}, set() if outboxes else {"SMS records, because the console watches no outbox"}
    for account in accounts:
        with index.reading() as db:
            receipts = _receipts(db, account, now_ns - TEXT_LOG_KEPT_S * 10**9)
        answers = [*_answers(outboxes, sorted({place for place, _ in receipts}))]
        if not all(answer and answer.startswith(b"[") for answer in answers):
            missing.add("the SMS records of an outbox that did not respond")
        messages = [
            {"time_ns": one.time_ns, "receipt": receipt, "outcome": one.outcome}
            for one in reversed(sms_records(answers))
            if (receipt := receipts.get((one.place, one.party))) is not None
        ]
        found[account] = {"notes": _exported_notes(records, account), "sms_messages": messages}
    return {"accounts": found, "missing": sorted(missing)}


def _exported_notes(records: Database, account: int) -> list[dict[str, Any]]:
    """Return the account's notes and complaints, newest first and without the names of their authors."""
    c = care.account_notes.c
    query = sa.select(c.time_ns, c.status, c.text, c.resolution, c.resolved_ns.label("resolve_time_ns"))
    with records.reading() as db:
        return [dict(row) for row in db.execute(query.where(c.account == account).order_by(c.number.desc())).mappings()]


def _receipts(db: sa.Connection, account: int, since_ns: int) -> dict[tuple[int, str], str]:
    """Return the receipts of the account's recent payments, by the place and the party of each possible SMS."""
    c, receipts = tables.payments.c, dict[tuple[int, str], str]()
    for party in ("payer", "payee"):
        is_recent = (c.time_ns >= since_ns) | (c.end_ns >= since_ns)
        for row in db.execute(sa.select(c.place, c.end_place, c.receipt).where(c[party] == account, is_recent)):
            receipts |= {(place, party): row.receipt for place in (row.place, row.end_place) if place}
    return receipts


def _answers(outboxes: Sequence[str], places: Sequence[int]) -> Iterator[bytes | None]:
    for first in range(0, len(places), TEXT_LOG_PLACES_MAX):
        yield from fetch_sms(outboxes, places[first : first + TEXT_LOG_PLACES_MAX])


class MaintenanceError(Exception):
    pass


def _place(config: ConsoleConfig) -> Path | Postgres:
    if config.place is None:
        raise MaintenanceError("this console has no records, because neither data_dir nor database.url is set")
    return config.place


def _existing_place(config: ConsoleConfig, file_name: str) -> Path | Postgres:
    if isinstance(place := _place(config), Path) and not (place := place / file_name).exists():
        raise MaintenanceError(f"{place} does not exist")
    return place


@contextmanager
def _existing(config: ConsoleConfig) -> Iterator[Database]:
    """Open the records without creating or migrating them, because a console of an earlier release may be running."""
    with closing(Database(_existing_place(config, FILE_NAME))) as records:
        require_newest(records)
        yield records


def back_up(config: ConsoleConfig, path: Path) -> dict[str, Any]:
    with _existing(config) as records:
        return {"rows": export_file(records, path)}


def store(config: ConsoleConfig) -> dict[str, Any]:
    """Add a backup to the restic repository of the environment, read it back, and expire old backups if it may.

    The first run of each day also reads the whole repository. A run is recorded only if every step succeeds, so after
    damage each run checks again, and the alert on the backup's age fires until the repository is repaired.
    """
    try:
        may_delete = not restic.is_append_only(os.environ)
    except ValueError as error:
        raise MaintenanceError(str(error)) from error
    taken_ns, repository = time.time_ns(), restic.Restic()
    with _existing(config) as records, records.reading() as db:
        last_ns = db.scalar(sa.select(access.last_backup.c.time_ns)) or 0
    try:
        done = _upload_and_compare(config, repository)
        if last_ns // _DAY_NS != taken_ns // _DAY_NS:
            own = [one.id for one in repository.snapshots() if one.tag in (_TAG, restic.UNREADABLE)]
            if damaged := repository.unreadable(own):
                raise restic.ResticError(f"these backups cannot be read: {' '.join(sorted(damaged))}")
        if may_delete:
            # By default restic keeps the newest backups of each host name, and every container has a new name.
            restic.run_in_turn("forget", f"--tag={_TAG}", "--group-by=tags", "--prune", *_KEPT)
    except restic.ResticError as error:
        raise MaintenanceError(f"{error}; {_REPAIR_ADVICE}") from error
    with _existing(config) as records, records.transaction() as db:
        upsert(db, access.last_backup, {"number": 1, "time_ns": taken_ns})
    return done


def _upload_and_compare(config: ConsoleConfig, repository: restic.Restic) -> dict[str, Any]:
    with tempfile.TemporaryDirectory(prefix="kibubu-") as folder:
        done = back_up(config, path := Path(folder) / FILE_NAME)
        digest, snapshot_id = _digest(path), repository.upload(path.parent, _TAG)
        with path.open("wb") as file:
            restic.run_in_turn("dump", snapshot_id, f"/{FILE_NAME}", output=file.fileno())
        if _digest(path) != digest:
            raise restic.ResticError(f"the backup {snapshot_id} differs from what was uploaded")
    return done


def _digest(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def take_in(config: ConsoleConfig, path: Path) -> dict[str, Any]:
    if isinstance(place := _place(config), Path):
        place.mkdir(parents=True, exist_ok=True, mode=0o700)
    with closing(Records(place)) as records:
        counts = import_file(path, records, is_current=_is_current(config, path))
        is_locked = roster.are_users_unconfirmed(records)
    return {"was_imported_before": counts is None, "rows": counts or {}, "is_locked": is_locked}


def _is_current(config: ConsoleConfig, path: Path) -> bool:
    """Return whether this is the console's own file, and not one that an earlier move to PostgreSQL left behind."""
    is_own = config.file.data_dir is not None and path.resolve() == (config.file.data_dir / FILE_NAME).resolve()
    return is_own and path.exists() and time.time() - path.stat().st_mtime < _CURRENT_S


def lock(config: ConsoleConfig) -> dict[str, Any]:
    with closing(Records(_place(config))) as records, records.transaction() as db:
        lock_users(db)
    return {}


def confirm_users(config: ConsoleConfig, disable: list[str], *, dry_run: bool) -> dict[str, Any]:
    """Disable some users and let the others log in. Return the role of each user who then can."""
    members = {one.name: one for one in Roster(config).members()}
    if unknown := sorted(set(disable) - set(members)):
        raise MaintenanceError(f"--disable: there is no user named {', '.join(unknown)}")
    with _existing(config), closing(Records(_place(config))) as records, records.transaction() as db:
        before = {(row.name, row.invitation_hash) for row in db.execute(care.disabled_users.select())}
        if not dry_run:
            audit_log = AuditLog(records, time.time_ns)
            roster.confirm_users(records)
            for name in disable:
                roster.disable_user(records, members[name])
                audit_log.add(_ON_HOST, OPERATIONS, "disabled_user", "/users", name)
            audit_log.add(_ON_HOST, OPERATIONS, "confirmed_users", "/users")
    return {"users": {
        name: f"{one.person.role} {one.person.business}".strip() for name, one in sorted(members.items())
        if name not in disable and (name, one.person.invitation_hash) not in before
    }}  # fmt: skip


def verify_audit_log(config: ConsoleConfig, since_ns: int) -> dict[str, Any]:
    with _existing(config) as records, Roster(config).own_caller() as caller:
        return asdict(verify(records, anchors_in_ledger(partial(ask_leader, caller), since_ns)))


def export_accounts(config: ConsoleConfig, accounts: list[int]) -> dict[str, Any]:
    place = _existing_place(config, search_index.FILE_NAME)
    with _existing(config) as records, closing(Database(place, schema=search_index.SCHEMA)) as index:
        return export_records(records, index, config.file.watch.outboxes, accounts, time.time_ns())


def import_sanctions(
    config: ConsoleConfig, paths: list[Path], *, name: str, person: str, sheet: str, encoding: str, allow_removals: bool
) -> dict[str, Any]:
    found, unread = read_list(paths, ReadOptions(encoding=encoding, sheet=sheet))
    with _existing(config) as records:
        done = lists.import_list(records, found, name, person, time.time_ns(), allows_removals=allow_removals)
    return done._asdict() | {"unread_columns": unread}


def sanctions_status(config: ConsoleConfig) -> dict[str, Any]:
    with _existing(config) as records, records.reading() as db:
        return lists.status(db)


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m console.maintenance", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the console's TOML configuration file")
    actions = parser.add_subparsers(required=True)

    def command(name: str, action: Callable[..., dict[str, Any]]) -> argparse.ArgumentParser:
        (subparser := actions.add_parser(name)).set_defaults(action=action)
        return subparser

    command("store", store)
    command("backup", back_up).add_argument("path", type=Path)
    command("import", take_in).add_argument("path", type=Path)
    command("lock", lock)
    confirming = command("confirm-users", confirm_users)
    confirming.add_argument("--disable", action="append", default=[])
    confirming.add_argument("--dry-run", action="store_true")
    command("verify", verify_audit_log).add_argument("--since-ns", type=int, default=0)
    command("export", export_accounts).add_argument("accounts", type=int, nargs="+")
    command("sanctions-status", sanctions_status)
    importing = command("sanctions-import", import_sanctions)
    importing.add_argument("paths", type=Path, nargs="+")
    importing.add_argument("--allow-removals", action="store_true")
    for option in ("--name", "--person", "--sheet", "--encoding"):
        importing.add_argument(option, default="")
    given = vars(parser.parse_args(arguments))
    try:
        print(json.dumps(given.pop("action")(load_config(given.pop("config")), **given)))  # noqa: T201
    except (MaintenanceError, *_EXPECTED) as error:
        print(" ".join(str(getattr(error, "orig", error)).split()), file=sys.stderr)  # noqa: T201
        return 1
    return 0


if __name__ == "__main__":
    os.umask(0o077)
    sys.exit(main())
