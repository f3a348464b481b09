"""How long an entry takes to apply, the longest above all: at every 1,000th position is the state's own hash.

python -m tests.ledger.apply_cost ACCOUNTS [TRANSFERS_IN_ENTRY]
"""

from __future__ import annotations

import sys
import time

import numpy as np

from node.ledger.columns import Column
from node.ledger.entry import encode_entry
from node.ledger.history import AppliedBatch, Int64s
from node.ledger.records import TRANSFER
from node.ledger.state import LedgerState
from node.ledger.tables import IdTable
from node.payments.pin_kernels import apply_verdicts
from tests.ledger.building import KES, START_NS
from tests.ledger.plain_history import PlainHistory

HASHES = 3  # the first is of rows that were never looked at, as after a start
FRESH_IDS_EVERY = 50  # entries, as a checkpoint does it


class NothingBefore(PlainHistory):
    """Every id is new, and nothing is remembered."""

    def find_ids(self, words: Int64s, out: Int64s) -> None: ...

    def add(self, batch: AppliedBatch) -> None: ...


def entries(accounts: int, transfers: int) -> list[bytes]:
    chance = np.random.default_rng(1)
    made = []
    for number in range(FRESH_IDS_EVERY):
        records = np.zeros(transfers, dtype=TRANSFER)
        records["id_lo"] = np.arange(1, transfers + 1) + number * transfers
        records["debit_account"] = debit = chance.integers(0, accounts, transfers)
        records["credit_account"] = (debit + chance.integers(1, accounts, transfers)) % accounts
        records["debit_account"] += 1
        records["credit_account"] += 1
        records["amount_minor"], records["ledger"], records["code"] = 1, KES, 1_001
        made.append(encode_entry(START_NS, transfers=records.tobytes()))
    return made


def main(accounts: int, transfers: int) -> None:
    state, history = LedgerState(apply_verdicts), NothingBefore()
    for _ in range(accounts):
        state.row(state.new_row())[Column.LEDGER] = KES
    waiting = entries(accounts, transfers)
    state.apply(1, waiting[0], history, history)  # compiles
    state.ids = IdTable()
    LedgerState(apply_verdicts).state_hash()
    for number in range(1, HASHES + 1):
        took_ms = []
        for position in range(state.position + 1, number * state.hash_every + 1):
            if position % FRESH_IDS_EVERY == 0:
                state.ids = state.ids.successor()
            started_s = time.thread_time()
            state.apply(position, waiting[position % FRESH_IDS_EVERY], history, history)
            took_ms.append((time.thread_time() - started_s) * 1e3)
        longest = sorted(took_ms)[-5:][::-1]
        print(
            f"{accounts:,} accounts, {transfers:,} transfers an entry, up to position {state.position:,}: "
            f"mean {np.mean(took_ms):.2f} ms CPU, the longest {', '.join(f'{ms:.1f}' for ms in longest)}, "
            f"the one with the hash {took_ms[-1]:.1f}"
        )


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 8_000)
