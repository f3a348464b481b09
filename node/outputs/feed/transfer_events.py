"""Builds the feed events of a page's transfers, with vectorised code."""

from __future__ import annotations

import numpy as np

from node.ledger import layout
from node.ledger.records import OFFSET_BITS, Records
from node.service.rpc.columns import Columns
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.selections import OFFSET_MASK, Transfers, ids_of, transfers_at

_NO_ID = bytes(16)
_NUMBERS = ("debit_account", "credit_account", "amount_minor", "reference", "timeout_s", "ledger", "code", "flags")
_BALANCES = ("debit_balance_minor", "debit_available_minor", "credit_balance_minor", "credit_available_minor")


def are_ordinary(outcomes: Records) -> Records:
    """Return a mask of the transfers that were not refused, repeated or held by the fraud check."""
    mask: Records = outcomes[:, layout.O_STATUS] & 0xFFFF_FFFF == 0
    return mask


def event_columns(store: LedgerStore, transfers: Transfers) -> Columns:
    """Return the content of the events of ordinary transfers."""
    _fill_ends(store, transfers)
    records, references = transfers.records, transfers.references
    narratives = records["narrative"].view("S32").tolist()
    transfer = {
        **{name: records[name] for name in _NUMBERS},
        **{
            name: [b"" if one == _NO_ID else one for one in ids_of(records, name)]
            for name in ("group_id", "pending_id")
        },
        "id": ids_of(records),
        "narrative": [one if one.isascii() else one.decode("utf-8", "replace").encode() for one in narratives],
    }
    result = {
        "status_name": [b"ok"] * len(records), "position": references >> OFFSET_BITS,
        "offset": references & OFFSET_MASK, "timestamp_ns": transfers.times_ns,
        **{name: transfers.outcomes[:, at] for at, name in enumerate(_BALANCES, layout.O_DEBIT_BALANCE)},
    }  # fmt: skip
    return {"payment_kind": transfers.payment_kinds, "transfer": {"transfer": transfer, "result": result}}


def _fill_ends(store: LedgerStore, transfers: Transfers) -> None:
    """Give each post and void the accounts, currency and payment kind of its reservation, and each post its amount."""
    records, originals = transfers.records, transfers.outcomes[:, layout.O_ORIGINAL]
    if not len(ends := originals.nonzero()[0]):
        return
    ends = ends[originals[ends].argsort()]
    pending = transfers_at(store, originals[ends])
    for name in ("debit_account", "credit_account", "ledger"):
        records[name][ends] = pending.records[name]
    own_minor = records["amount_minor"][ends]
    is_whole = (own_minor == 0) & (records["flags"][ends] & layout.POST != 0)
    records["amount_minor"][ends] = np.where(is_whole, pending.records["amount_minor"], own_minor)
    transfers.payment_kinds[ends] = pending.payment_kinds
