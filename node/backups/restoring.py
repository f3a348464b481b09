"""Restores a node from the backup store.

The store records each restore, because a new host has no other way to learn of earlier ones. Starting a generation
twice, or before an earlier one, would issue the same receipt codes again.
"""

from __future__ import annotations

import itertools
import shutil
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kibubu_shared.process.restic import BackupError, ResticError
from node.backups.catalog import Catalog, Copy, Restore, tag_of
from node.backups.storing import BackupSite
from node.ledger.generation import Generation
from node.ledger.history import Erasure
from node.storage.backup import is_running, restore
from node.storage.data_folder import RESTORING
from node.storage.disk.files import sync_path
from node.storage.erasure_list import ERASURES, erasures_in, read_erasures
from node.storage.manifest import LedgerEnd, end_of

BEFORE, PREPARED = "before-restore", "restored.partial"  # inside the data folder, which may be a separate disk
_STAYS = (BEFORE, PREPARED, RESTORING, "compiled", "lost+found")


@dataclass(frozen=True, slots=True)
class RestorePlan:
    copy: Copy
    begun: Generation | None  # the generation that another node began, if this node joins it
    known: tuple[LedgerEnd, ...]  # the furthest known ends of this cluster's logs
    loss: str
    erasures: frozenset[Erasure] = frozenset()  # those that this node or a newer copy knows


def plan_restore(site: BackupSite, copy_id: str, *, joins: bool) -> RestorePlan:
    """Choose the copy to restore and describe what will be lost, without changing anything.

    With `joins`, use the copy and generation of the restore that another node has begun.
    """
    _refuse_running(site)
    catalog = site.catalog()
    begun = None
    if joins:
        copy_id, begun = _open_restore(catalog, site.config.node_id)
    copy = catalog.find(copy_id)
    others = {f"Copy {one.id}": one.end for one in (catalog.copies[0], catalog.youngest())}
    if own := end_of(site.data_folder / "ledger"):
        others[f"The ledger of {site.config.node_id}"] = own
    loss = loss_of(copy.end, others, time.time())
    if generation := catalog.given_up_by(copy):
        loss += (
            f"\nIt brings back payments that the restore of {generation.time} discarded, and loses all "
            "payments made since that restore."
        )
    beginnings = [LedgerEnd(one.position, one.restored_at_s * 10**9) for one in catalog.generations if one != begun]
    erasures = read_erasures(site.data_folder / ERASURES)
    for newer in {catalog.copies[0].id, catalog.youngest().id} - {copy.id}:
        try:
            erasures |= erasures_in(site.store.text_of(newer, ERASURES))
        except ResticError:
            loss += f"\nCopy {newer} cannot be read, so customers who were erased since the backup may return."
    return RestorePlan(copy, begun, (*others.values(), *beginnings), loss, frozenset(erasures))


def _open_restore(catalog: Catalog, node: str) -> tuple[str, Generation]:
    newest = max(catalog.generations, default=Generation())
    restores = [one for one in catalog.restores if one.generation == str(newest)]
    if not restores:
        raise BackupError("there is no restore to join: name a copy at the first node")
    if node in {one.node for one in restores} or str(newest) in {one.generation for one in catalog.copies}:
        raise BackupError(
            f"the restore of {newest.time} is over for {node}, and joining it again could issue receipt "
            "codes twice. To restore again, name a copy at the first node. To join a running cluster, "
            "start this node with an empty data folder"
        )
    return restores[0].copy_id, newest


def restore_copy(site: BackupSite, plan: RestorePlan) -> tuple[Generation, Path]:
    """Restore the planned copy, and return the new generation and the folder that holds the previous data.

    The previous data is not touched until the new data is ready.
    """
    config, prepared = site.config, site.data_folder / PREPARED
    with site.scratch() as scratch:
        shutil.rmtree(prepared, ignore_errors=True)
        try:
            site.store.download(plan.copy.id, scratch / "fetched")
            begun = restore(scratch / "fetched", prepared, config, plan.begun, known=plan.known, erasures=plan.erasures)
            _refuse_running(site)
            site.store.note(tag_of(Restore(config.cluster_id, config.node_id, plan.copy.id, str(begun), begun.behind)))
            return begun, _swap_in(prepared, site.data_folder)
        finally:
            shutil.rmtree(prepared, ignore_errors=True)


def _refuse_running(site: BackupSite) -> None:
    if is_running(site.data_folder):
        raise BackupError(f"{site.config.node_id} is still running: stop the nodes on all hosts first")


def _swap_in(prepared: Path, folder: Path) -> Path:
    (folder / RESTORING).mkdir(exist_ok=True)  # No node starts while this marker exists.
    aside = next(path for number in itertools.count(1) if not (path := folder / BEFORE / str(number)).exists())
    aside.mkdir(mode=0o700, parents=True)
    sync_path(folder)
    for path in sorted(folder.iterdir()):
        if path.name not in _STAYS:
            path.rename(aside / path.name)
    for path in sorted(prepared.iterdir()):
        path.rename(folder / path.name)
    for path in (aside, aside.parent, folder):
        sync_path(path)
    shutil.rmtree(folder / RESTORING)
    sync_path(folder)
    return aside


def age_of(end: LedgerEnd, now_s: float) -> str:
    hours, minutes = divmod(max(0, int(now_s) - end.time_s) // 60, 60)
    if hours >= 48:
        return f"{hours // 24} days"
    return f"{hours} h {minutes} min" if hours else f"{minutes} min"


def loss_of(backup: LedgerEnd, others: Mapping[str, LedgerEnd], now_s: float) -> str:
    """Return a warning about what restoring `backup` loses, as far as the remaining ledgers show.

    `others` maps a display name to each of them.
    """
    lines = [f"The backup ends at {backup.time}, {age_of(backup, now_s)} ago. Every later payment is lost."]
    for name, end in others.items():
        if end.timestamp_ns > backup.timestamp_ns:
            more = end.transfers_total - backup.transfers_total
            counted = f", with at least {more:,} more transfer{'s' * (more > 1)}" if more > 0 else ""
            lines.append(f"{name} continues until {end.time}{counted}.")
    return "\n".join(lines)
