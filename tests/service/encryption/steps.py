"""The steps that the tests of encryption share."""

from __future__ import annotations

import shutil

from kibubu.raft.v1 import raft_pb2

from node.storage.books.ledger_store import LedgerStore, StoreConfig
from tests.service.one_node import MASTER_KEY, raw
from tests.service.products.customers.counter import ID_NUMBER

NAME, BORN = "Zawadi Mwangi", "1990-12-31"
DETAILS = {NAME, ID_NUMBER, BORN}


def on_disk(counter) -> set[str]:
    """Return the personal details that a search of the ledger's file finds."""
    counter.store.checkpoint(wait=True)
    content = (counter.store.database.folder / "data.mdb").read_bytes()
    return {detail for detail in DETAILS if detail.encode() in content}


def command(counter, **action) -> raft_pb2.Command:
    return raft_pb2.Command(request_id=raw(counter.town.new_id()), **action)


def new_account(counter, name: str = NAME) -> raft_pb2.Command:
    return command(counter, create_account=raft_pb2.CreateAccount(ledger=404, kind=1, name=name))


async def submit(counter, one: raft_pb2.Command):
    return (await counter.leader.admission.submit(commands=[one])).commands[0]


async def erase(counter, account: int) -> None:
    erasure = command(counter, erase_account=raft_pb2.EraseAccount(account_number=account))
    assert (await submit(counter, erasure)).status == 0


def copy_of(counter, folder):
    counter.store.checkpoint(wait=True)
    return shutil.copytree(counter.store.database.folder, folder)


def reopen(counter, folder=None, master_keys=(MASTER_KEY,)) -> None:
    """Restart the node, possibly on another copy of the ledger."""
    folder = folder or counter.store.database.folder
    counter.store.close()
    config = StoreConfig("test", "n1", map_bytes=1 << 28, master_keys=master_keys)
    counter.store = counter.node.store = LedgerStore(folder, config)
    counter.elect()


def problems(counter) -> list[str]:
    counter.store.checkpoint(wait=True)
    return counter.store.verify().problems
