"""A node with a store of backups. restic spends half a second on its password at each call, so most tests have a store
in plain folders; test_restic.py and tests/hosts have the real one."""

import shutil
from contextlib import closing, contextmanager
from pathlib import Path

from kibubu_shared.process.restic import Restic, Snapshot
from node.backups.storing import BackupSite, store_copy
from node.ledger.entry import encode_entry
from node.storage.disk.host import own_folder
from tests.service.one_node import START_NS, OneNode
from tests.storage.kept import config

START_S = START_NS // 10**9


class FolderStore:
    def __init__(self, folder: Path) -> None:
        self.folder, self.tags, self.count = folder, {}, 0
        self.damaged = set()

    def snapshots(self):
        return [Snapshot(key[:8], tag, key) for key, tag in self.tags.items()]

    def note(self, tag):
        self.count += 1
        self.tags[f"{self.count:08x}"] = tag
        return f"{self.count:08x}"

    def upload(self, folder, tag):
        return shutil.copytree(folder, self.folder / self.note(tag)).name

    def download(self, snapshot_id, folder):
        shutil.copytree(self.folder / snapshot_id, folder)

    def text_of(self, snapshot_id, name):
        path = self.folder / snapshot_id / name
        return path.read_text() if path.exists() else ""

    def remove(self, snapshot_ids):
        self.tags = {key: tag for key, tag in self.tags.items() if key not in snapshot_ids}

    forget = remove

    def check(self):
        return "a pack is damaged" if self.damaged else ""

    def can_read(self, snapshot_id):
        return snapshot_id not in self.damaged

    unreadable = Restic.unreadable

    def rebuild_index(self):
        """Plain folders have no index."""

    def prune_fully(self):
        """Plain folders share no chunks."""


def empty_site(folder: Path, store, node: str = "n1") -> BackupSite:
    return BackupSite(config(node), folder / "data", folder / "work", store)


def site_with_people(folder: Path, store) -> BackupSite:
    site = empty_site(folder, store)
    node = OneNode(site.data_folder / "ledger")
    with closing(node.store):
        node.people()
    return site


def go_on(site: BackupSite, *, hour: int) -> None:
    """One more transfer, so many hours after the start."""
    node = OneNode(site.data_folder / "ledger")
    with closing(node.store):
        node._requests = 1_000 * hour
        node.write(encode_entry(START_NS + hour * 3_600 * 10**9))
        node.fund(node.account("msisdn", f"2547000001{hour:02}"), 5, 1)


@contextmanager
def running(site: BackupSite):
    release = own_folder(site.data_folder / "raft")
    try:
        yield
    finally:
        release()


def stored(site: BackupSite):
    with running(site):
        return store_copy(site)
