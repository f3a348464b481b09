"""Loses the whole cluster, and restores every node from a backup of the one disk that is left.

The production code takes and restores the backup, on real files. The disk has every entry that any node has applied,
so no acknowledged write is lost.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from node.storage import backup
from node.storage.books.ledger_store import LedgerStore
from node.storage.incoming import DATA
from tests.simulation.disk import DiskCopy
from tests.simulation.real_disk import MAP_BYTES, RealDisk
from tests.simulation.snapshots import FOLDER, INCOMING, MARK, pack

RETRY_S = 0.002


class _WatchedStore(LedgerStore):
    """Shows the oracles the journal's last entries, which the backup applies, and the generation's first entry."""

    def __init__(self, oracles, path, config):
        super().__init__(path, config)
        self._note = partial(oracles.applied, config.node_id)

    def apply(self, entries):
        for entry in entries:
            self._note(entry, *super().apply([entry]), self)


def lose_and_restore(world, down_s, event="backup restored"):
    """Do it as soon as a running node has all applied entries on its disk, and count the event."""
    if world.injector.is_quiet:
        return
    machines, rng = world.machines.values(), world.rng("restore", str(world.oracles.position))
    complete = [
        one for one in filter(None, (machine.process for machine in machines))
        if min(one.store.applied_position, one.journal.durable_index) == world.oracles.position
    ]  # fmt: skip
    if not complete:
        world.timeline.after(RETRY_S, partial(lose_and_restore, world, down_s, event))
        return
    last = rng.choice(complete)
    for machine in machines:
        machine.crash("the cluster is lost", silently=True, restart_after_s=down_s * rng.uniform(1.0, 1.5))
    world.network.lose_all_frames()
    simulated = {
        "time": SimpleNamespace(time=lambda: last.clock.time_ns() / 1e9),
        "os": SimpleNamespace(**vars(os) | {"urandom": rng.randbytes}),
        "LedgerStore": partial(_WatchedStore, world.oracles),
    }
    with tempfile.TemporaryDirectory() as name, mock.patch.multiple(backup, **simulated):
        folder, config, generation = Path(name), replace(last.store_config, map_bytes=MAP_BYTES), None
        with closing(RealDisk(rng, world.faults, folder / "left")) as disk:
            disk.put_back(last.machine.disk.copy())
        backup.take(folder / "left", folder / "backup", config)
        for machine in machines:
            data, own = folder / machine.node_id, replace(config, node_id=machine.node_id)
            generation = backup.restore(folder / "backup", data, own, generation)
            with closing(RealDisk(rng, world.faults, data / FOLDER)) as disk:
                disk.open(INCOMING, None)
                state, mark = pack(disk.contents(INCOMING)), (data / FOLDER / MARK).read_bytes()
            machine.disk.put_back(DiskCopy({}, {INCOMING: {DATA: state}, FOLDER: {MARK: mark}}))
            machine.was_wiped, machine.may_have_forgotten = False, set()
    world.oracles.restored()
    world.trace.note(f"the backup of {last.node_id} at {generation.behind} is restored as {generation}")
    world.events[event] += 1
