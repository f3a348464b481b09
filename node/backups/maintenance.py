"""Maintains the backup store: finds damaged copies, repairs the store, and prunes old copies.

restic never uploads a chunk that its index already lists. One damaged chunk therefore spoils every later copy that
contains it, until all snapshots that use the chunk are deleted and the store is pruned. The timer only marks damaged
copies. Deleting them is left to a person, because a copy with one bad chunk may still be worth recovering by hand.

An append-only store is pruned from a machine without a node, with credentials that may delete.

A compromised node can add snapshots with any name, date and content, including ledgers that pass verification. A policy
that trusted them could be made to drop every real copy. So this module records, by its own clock, when each snapshot
arrived. Whether a copy is protected depends only on that time, and never on a tag or on another snapshot. The usual
retention policy then applies to the unprotected copies, so a forged snapshot cannot shorten any copy's protection.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal

import msgspec

from kibubu_shared.process.restic import UNREADABLE, BackupError, Snapshot
from node.backups.catalog import Catalog, Copy, Retention, Upload, damage_tag_of, tag_of
from node.backups.storing import BackupSite
from node.storage.backup import is_running
from node.storage.disk.files import write_durably
from node.storage.manifest import STORE_DAMAGED

CHECK_HOURS = 24
_LAST_CHECK = "last-store-check"  # an empty file in the work folder, whose modification time counts
ARRIVALS = "arrivals.json"  # in the work folder
KEEP_ALL_DAYS = 7
# Copies that arrive this early in a day or month represent it. Every node with an hourly timer stores one in that time.
WINDOW_S = 2 * 3_600
_DAY_S = 86_400
_MONTH_DAYS_MAX = 31


def is_check_due(site: BackupSite, interval_hours: int) -> bool:
    try:
        age_s = time.time() - (site.work_folder / _LAST_CHECK).stat().st_mtime
    except FileNotFoundError:
        return True
    return not 0 <= age_s < interval_hours * 3_600


def record_check(site: BackupSite) -> None:
    (site.work_folder / _LAST_CHECK).touch()


def check_store(site: BackupSite) -> Catalog:
    """Read the whole store and return the catalogue. Mark unreadable copies as damaged, and unmark readable ones."""
    with site.scratch():
        catalog = site.catalog()
        catalog = _mark_damaged(site, catalog, site.store.unreadable(one.id for one in catalog.copies))
        record_check(site)
        return catalog


def _mark_damaged(site: BackupSite, catalog: Catalog, copy_ids: set[str]) -> Catalog:
    """Mark these copies as damaged, unmark the others if this machine may delete, and return the catalogue."""
    for copy_id in sorted(copy_ids - catalog.damaged):
        site.store.note(damage_tag_of(site.config.cluster_id, copy_id))
    obsolete = [key for key, copy_id in catalog.damage_notes.items() if copy_id not in copy_ids]
    if obsolete and not site.is_append_only:
        site.store.forget(obsolete)
    return report_damage(site)


def report_damage(site: BackupSite) -> Catalog:
    """Set the node's metric for whether any host has marked a copy as damaged, and return the catalogue."""
    catalog, flag = site.catalog(), site.data_folder / STORE_DAMAGED
    if catalog.damaged:
        if site.data_folder.exists():  # A new host checks the store before it has any data.
            flag.touch()
    else:
        flag.unlink(missing_ok=True)
    return catalog


def repair_store(site: BackupSite, *, has_node: bool = True) -> list[str]:
    """Delete the unreadable snapshots and prune their chunks. Return the IDs of the deleted copies.

    A copy is deleted only if it was already marked as damaged, and only while this host's node is running. On a machine
    without a node, the operator vouches for the latter.
    """
    if site.is_append_only:
        raise BackupError(
            "the store is append-only, so this host cannot repair it: run `kibubu backups prune --repair` on the "
            "machine that removes old copies (docs/operate/append-only-backups.md)"
        )
    store = site.store
    with site.scratch():
        catalog = site.catalog()
        if catalog.unreadable:
            raise BackupError(
                f"snapshot {catalog.unreadable} cannot be loaded: delete the file with that ID from the store's "
                "`snapshots` folder, then repair the store again"
            )
        store.rebuild_index()
        suspects = [key for key in catalog.records if not store.can_read(key)]
        # The second attempt prevents a brief network fault from causing a good copy to be deleted.
        unreadable = {key for key in suspects if not store.can_read(key)}
        lost = [one.id for one in catalog.copies if one.id in unreadable]
        if reason := _reason_to_keep(site, catalog, set(lost), has_node=has_node):
            _mark_damaged(site, catalog, set(lost))
            raise BackupError(f"no copy was deleted: {reason}")
        # The note of a deleted copy stays, because it may be the store's only record of that copy's generation.
        for key in sorted(unreadable):
            if not isinstance(record := catalog.records[key], Upload):
                store.note(tag_of(record))  # A note's data is in its tag, which is still intact.
        if doomed := sorted(unreadable | set(catalog.damage_notes)):
            store.forget(doomed)
        store.prune_fully()
        report_damage(site)
    return lost


def _reason_to_keep(site: BackupSite, catalog: Catalog, lost: set[str], *, has_node: bool) -> str:
    """Return why the unreadable copies must not be deleted yet, or "" if they may be."""
    if lost and has_node and not is_running(site.data_folder):
        return (
            f"{site.config.node_id} is not running, so the damaged copies ({', '.join(sorted(lost))}) may be the only "
            "record of the ledger. Repair the store on a host whose node runs"
        )
    # The operator has confirmed only the marked copies. A store that refuses reads makes every copy look damaged.
    if unmarked := lost - catalog.damaged:
        return (
            f"further copies cannot be read ({', '.join(sorted(unmarked))}) and are now marked as damaged. "
            "Make sure that the store allows reading, then repair it again"
        )
    return ""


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
