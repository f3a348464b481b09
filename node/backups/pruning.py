"""Removes old copies from an append-only store. It runs on a machine without a node, with credentials that may delete.

A compromised node can add snapshots with any name, date and content, including ledgers that pass verification. A policy
that trusted them could be made to drop every real copy. So this module records, by its own clock, when each snapshot
arrived. Whether a copy is protected depends only on that time, and never on a tag or on another snapshot. The usual
retention policy then applies to the unprotected copies, so a forged snapshot cannot shorten any copy's protection.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

import msgspec

from kibubu_shared.process.restic import UNREADABLE, BackupError, Snapshot
from node.backups.catalog import Catalog, Copy, Retention
from node.backups.damage import check_store, is_check_due, record_check
from node.backups.storing import BackupSite
from node.storage.disk.files import write_durably

ARRIVALS = "arrivals.json"  # in the work folder
KEEP_ALL_DAYS = 7
# Copies that arrive this early in a day or month represent it. Every node with an hourly timer stores one in that time.
WINDOW_S = 2 * 3_600
_DAY_S = 86_400
_MONTH_DAYS_MAX = 31


class Arrival(msgspec.Struct, frozen=True):
    """A snapshot arrived between two runs, at these Unix times. `after_s` is 0 for what the first run found."""

    after_s: int
    seen_s: int


class _Arrivals(msgspec.Struct):
    format: Literal[1]
    last_run_s: int
    snapshots: dict[str, Arrival]


@dataclass(frozen=True, slots=True)
class Protection:
    """How long copies are kept, whatever else the store contains."""

    all_days: int
    retention: Retention

    def covers(self, arrival: Arrival, now_s: int) -> bool:
        day = datetime.fromtimestamp(arrival.seen_s, UTC).replace(hour=0, minute=0, second=0)
        days = max(self.all_days, self.retention.hours / 24)
        if arrival.after_s < day.timestamp() + WINDOW_S:
            days = max(days, self.retention.days)
        if arrival.after_s < day.replace(day=1).timestamp() + WINDOW_S:
            days = max(days, self.retention.months * _MONTH_DAYS_MAX)
        return now_s - arrival.seen_s < days * _DAY_S


def record_arrivals(site: BackupSite, now_s: int) -> list[tuple[Snapshot, Arrival]]:
    """List the store, record the snapshots that are new, and return all of them, the earliest arrival first."""
    path = site.work_folder / ARRIVALS
    with site.scratch():
        try:
            known = msgspec.json.decode(path.read_bytes(), type=_Arrivals)
        except FileNotFoundError:
            known = _Arrivals(1, 0, {})
        except msgspec.DecodeError as error:
            raise BackupError(f"{path}: {error}. Restore the file, or delete it to treat all copies as new") from error
        if now_s < known.last_run_s:
            last_run = f"{datetime.fromtimestamp(known.last_run_s, UTC):%F %T} UTC"
            raise BackupError(
                f"this machine's clock is earlier than the last run, at {last_run}. Correct the clock, or delete "
                f"{path} to treat all copies as new"
            )
        snapshots, new = site.store.snapshots(), Arrival(known.last_run_s, now_s)
        arrivals = {one.full_id: known.snapshots.get(one.full_id, new) for one in snapshots}
        # An unreadable snapshot is listed by its short ID only. It keeps its arrival in case it can be read again.
        unreadable = tuple(one.id for one in snapshots if one.tag == UNREADABLE)
        arrivals |= {full_id: one for full_id, one in known.snapshots.items() if full_id.startswith(unreadable)}
        write_durably(path, msgspec.json.encode(_Arrivals(1, now_s, arrivals)))
    return sorted(((one, arrivals[one.full_id]) for one in snapshots), key=lambda pair: (pair[1].seen_s, pair[0].id))


def prune(site: BackupSite, protection: Protection, check_hours: int, now_s: int) -> list[str]:
    """Record new arrivals. If a check is due, read the whole store, then remove old copies and return their IDs."""
    arrivals = record_arrivals(site, now_s)
    catalog = Catalog([snapshot for snapshot, _ in arrivals], site.config.cluster_id)
    if arrivals and not catalog.records:
        raise BackupError(
            f"KIBUBU_CLUSTER_ID: the store has no snapshot of the cluster {site.config.cluster_id!r}; set it to the "
            "plan's cluster_id"
        )
    if catalog.damaged:  # The nodes cannot withdraw their marks, and the marks may be forged.
        if (checked := check_store(site)).damaged:
            raise BackupError(f"no old copy is removed while {checked.describe_damage()}")
        return []
    if not is_check_due(site, check_hours):
        return []
    protected = {snapshot.id for snapshot, arrival in arrivals if protection.covers(arrival, now_s)}
    # A note is removed together with its copy, whenever the note arrived.
    copy_of = {key: record.id if isinstance(record, Copy) else key for key, record in catalog.records.items()}
    outdated = [key for key in catalog.outdated(protection.retention, None) if copy_of[key] not in protected]
    if not outdated:
        return []
    with site.scratch():
        # restic's prune trusts the index. A forged index could make it keep a false chunk and delete the real one.
        if errors := site.store.check():
            raise BackupError(f"no old copy is removed, because restic found errors in the store: {errors}")
        site.store.remove(outdated)
        record_check(site)
    return sorted({copy_of[key] for key in outdated})
