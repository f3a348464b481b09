"""Loads every compiled kernel before the node serves, so that no payment or heartbeat waits for the compiler.

The nodes of one installation share compiled kernels. If none exist yet, each of two nodes compiles a part, and all
load the result.
"""

from __future__ import annotations

import logging
import tempfile
from functools import partial
from pathlib import Path

import numpy as np
from kibubu.raft.v1 import raft_pb2

from kibubu_shared.process.config import ConfigError
from node.consensus.contract import LogEntry
from node.ledger import fraud_stops, overlay, relations, tables, tiers
from node.ledger.columns import AccountKind, Column
from node.ledger.compiled import cache
from node.ledger.entry import encode_entry
from node.ledger.history import Int64s
from node.ledger.layout import PENDING_FIELDS
from node.ledger.overlay import FIELDS
from node.ledger.pending import PendingTransfers
from node.ledger.records import PAYMENT, TRANSFER, Records, TransferFlag
from node.ledger.rules import mark_sides
from node.ledger.scoring import payments_of, words_of, write_decisions
from node.ledger.statuses import TransferCode
from node.payments import fast_path, pin_kernels, receipts
from node.payments.limits import limit_broken
from node.service.payments.usage import usage_of
from node.service.rpc.packing import packed_items
from node.storage.books import id_kernels, row_store
from node.storage.books.ledger_store import LedgerStore, StoreConfig

_LEDGER = 404
_START_NS = 1_000_000_000_000_000_000
_DAY_NS = 86_400 * 1_000_000_000
_CONFIG = StoreConfig("warm-up", "n", map_bytes=16 << 20, rows_written_min=0)
_log = logging.getLogger("kibubu.kernels")


def warm_up() -> None:
    """Load every kernel. Raise ConfigError if the sources changed meanwhile, which would mix old and new kernels."""
    _log.info("compiled kernels: %s", cache.place())
    with tempfile.TemporaryDirectory(prefix="kibubu-warm-up-", dir=_spare_folder()) as folder:
        cache.share([partial(_apply, Path(folder, "apply")), partial(_prepare, Path(folder, "prepare"))])
    if cache.is_outdated():
        raise ConfigError("the installation was changed while this node was starting; start it again")
    cache.remove_unused()


def _spare_folder() -> Path | None:
    """Return a fallback scratch folder if the system has no temporary folder, or None to use the system's."""
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        return cache.folder
    return None


def _apply(folder: Path) -> None:
    """Run a ledger of two accounts through the kernels that apply and store entries."""
    store = LedgerStore(folder, _CONFIG)
    entries = [_accounts(), _transfers(1, TransferFlag(0)), _transfers(3, TransferFlag.PENDING)]
    for data in (*entries, _ends(5, 3)):  # the other reservation expires when the day advances
        store.apply([LogEntry(store.applied_position + 1, 1, data)])
    store.checkpoint(wait=True)
    store.apply([LogEntry(store.applied_position + 1, 1, entries[1])])  # a retry, which searches the ID index
    store.apply([LogEntry(store.applied_position + 1, 1, encode_entry(_START_NS + _DAY_NS))])  # closes the previous day
    store.state_hash()
    store.close()
    LedgerStore(folder, _CONFIG).close()  # reopening reads and updates the stored rows


def _prepare(folder: Path) -> None:
    """Run the kernels that check and score payments, and all others that need no applied transfer."""
    _grow()
    row_store.use_kernels()
    store = LedgerStore(folder, _CONFIG)
    store.apply([LogEntry(store.applied_position + 1, 1, _accounts())])
    _limit(store)
    _by_column(store)
    _extract(store)
    store.close()


def _accounts() -> bytes:
    commands = [
        raft_pb2.Command(
            request_id=number.to_bytes(16, "big"),
            create_account=raft_pb2.CreateAccount(ledger=_LEDGER, kind=AccountKind.OTHER),
        )
        for number in (1, 2)
    ]
    return encode_entry(_START_NS, commands=raft_pb2.Commands(commands=commands).SerializeToString())


def _transfers(first_id: int, flags: TransferFlag) -> bytes:
    """Return an entry with two transfers and one payment record."""
    records: Records = np.zeros(2, dtype=TRANSFER)
    records["id_lo"] = (first_id, first_id + 1)
    records["debit_account"], records["credit_account"] = 1, 2
    records["amount_minor"], records["ledger"], records["code"], records["flags"] = 1, _LEDGER, 1_001, int(flags)
    records["timeout_s"] = flags == TransferFlag.PENDING
    payment: Records = np.zeros(1, dtype=PAYMENT)
    payment["id_lo"], payment["payer_account"] = first_id, 1
    return encode_entry(_START_NS, payments=payment.tobytes(), transfers=records.tobytes())


def _ends(own_id: int, pending_id: int) -> bytes:
    record: Records = np.zeros(1, dtype=TRANSFER)
    record["id_lo"], record["pending_id_lo"], record["flags"] = own_id, pending_id, int(TransferFlag.POST)
    return encode_entry(_START_NS, transfers=record.tobytes())


def _limit(store: LedgerStore) -> None:
    """Run the kernels that check KYC tier limits and report an account's usage."""
    tier = b'[[tier]]\nnumber = 1\nname = "n"\ncurrency = "KES"\nutc_offset_minutes = 0\n'
    commands = [
        raft_pb2.Command(
            request_id=(3).to_bytes(16, "big"),
            put_document=raft_pb2.PutDocument(kind=tiers.KIND, key=tiers.KEY, body=tier, author="n"),
        ),
        raft_pb2.Command(request_id=(4).to_bytes(16, "big"), set_tier=raft_pb2.SetTier(account_number=1, tier=1)),
    ]
    data = encode_entry(_START_NS, commands=raft_pb2.Commands(commands=commands).SerializeToString())
    store.apply([LogEntry(store.applied_position + 1, 1, data)])
    limit_broken(store.columns[:3], store.tiers, 1, 2, 1, TransferCode.PRINCIPAL, _START_NS)
    store.columns.item(1, Column.KIND)
    usage_of(store.columns[1], store.tiers, _START_NS)


def _by_column(store: LedgerStore) -> None:
    """Run the kernels of the vectorised fast path on empty input."""
    table, column, flags = np.zeros((0, 16), np.int64), np.zeros(0, np.int64), np.zeros(0, np.bool_)
    fast_path.clear(table, table, table, table, store.tiers.rows_at(_START_NS), 0, 0, np.zeros(0, np.uint8))
    fast_path.write(table, table, 0, column, column, 0, 0, table, table, column)
    fast_path.settle(table, column, table, table, table, flags)
    pin_kernels.are_right((b"",), column, column, table)
    packed_items(column, table, column, [])
    receipts.write_keyed(np.zeros(0, np.int32), column, b"", column, column, np.zeros(0, np.uint8))


def _extract(store: LedgerStore) -> None:
    """Run the kernels that compute a payment's fraud features and that score raw transfers."""
    payment = np.array([[1, 2, 1, 1, 2]], dtype=np.int64)
    packed = bytearray(TRANSFER.itemsize)
    payments, _ = payments_of(store.columns, words_of(bytes(packed)), np.array([0], dtype=np.int64))
    found, scores_ppm = np.ones(1, dtype=np.uint8), np.zeros(1, dtype=np.int64)
    write_decisions(words_of(packed), payments, found, scores_ppm, found, 1)
    overlay.features_and_context(store.columns, 0, np.zeros((0, FIELDS), dtype=np.int64), 0, payment, b"\0", _START_NS)
    _doubt(store.columns[:2])


def _grow() -> None:
    """Run the kernels that only a larger ledger needs, which grow tables and merge runs of IDs.

    Read-only arrays are a different type for the compiler, so they need their own call.
    """
    ids, references, stored = np.zeros((1, 2), np.int64), np.zeros(1, np.int64), words_of(bytes(TRANSFER.itemsize))
    table = tables.IdTable(2)
    table.reserve(2)
    table.find(1, 0)
    table.find_ids(stored, references)
    table.find_ids(stored.copy(), references)
    PendingTransfers().add((1, 0), np.ones(PENDING_FIELDS, np.int64))
    tables.find_pending(ids, ids, 0, 0)
    mark_sides(ids, np.zeros(0, np.int32), stored[:0], references)
    id_kernels.count_up_to(ids, 0, 0)
    id_kernels.merge_two(ids, references, ids + 1, references)
    id_kernels.fill_filter(np.zeros(64, np.uint64), stored)


def _doubt(columns: Int64s) -> None:
    """Run the kernels of step-up challenges and their answers."""
    row = columns[1]
    fraud_stops.note_stop(row, True, _START_NS)
    fraud_stops.note_answer(row, True, True, fraud_stops.changed_ns(row))
    fraud_stops.standing(row, _START_NS)
    fraud_stops.stops(row, _START_NS)
    fraud_stops.standings(columns, np.ones(1, np.int64), _START_NS, np.empty(1, np.uint8))
    relations.largest_minor(relations.find(row, 2))
    relations.age_h(relations.find(row, 2), _START_NS)
    relations.is_new(relations.find(row, 2), 0, _START_NS)
    relations.usual_minor(row, relations.OUT_WORD)
