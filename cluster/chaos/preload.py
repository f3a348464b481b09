"""Loads the ledger with millions of transfers between separate accounts, before or during a chaos run.

The checker does not follow these transfers individually, but it counts their money and the hashes cover them.
"""

from __future__ import annotations

from cluster.bench.accounts import run_with_client
from cluster.bench.wallets import make_wallets, store_transfers
from cluster.harness.packed_transfers import IdSource
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say

WALLETS = 1_000


class Preload:
    def __init__(self, layout: Layout, say: Say) -> None:
        self._layout, self._say = layout, say
        self._ids = IdSource()
        self.accounts: list[int] = []

    def store(self, count: int) -> None:
        """Store this many transfers and wait for their acknowledgement.

        The calling thread must not have an event loop.
        """
        self._say(f"storing {count:,} transfers")
        if not self.accounts:
            self.accounts = run_with_client(
                self._layout, lambda client: make_wallets(client, WALLETS, self._ids, self._say)
            )
        run_with_client(
            self._layout, lambda client: store_transfers(client, self.accounts, count, self._ids, self._say)
        )
