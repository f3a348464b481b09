"""Finds the copies that have been damaged in the store since they were verified, and repairs the store.

restic never uploads a chunk that its index already lists. One damaged chunk therefore spoils every later copy that
contains it, until all snapshots that use the chunk are deleted and the store is pruned. The timer only marks damaged
copies. Deleting them is left to a person, because a copy with one bad chunk may still be worth recovering by hand.
"""

from __future__ import annotations

import time

from kibubu_shared.process.restic import BackupError
from node.backups.catalog import Catalog, Upload, damage_tag_of, tag_of
from node.backups.storing import BackupSite
from node.storage.backup import is_running
from node.storage.ledger_end import STORE_DAMAGED

CHECK_HOURS = 24
_LAST_CHECK = "last-store-check"  # an empty file in the work folder, whose modification time counts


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
