"""Generates and records the raw ledger load: transfers, linked chains, reservations and their ends, retries, reads.

A preload adds millions of transfers between separate accounts, before or during the run.

An unanswered transfer stays open until it is looked up. Clients pause between calls, so that the load is the same
before, during and after a fault. Without the pause, it is as high as the machine allows.
"""

from __future__ import annotations

import asyncio
import random
import time

import numpy as np
from kibubu.ledger.v1 import ledger_pb2

from cluster.bench.accounts import Wallets
from cluster.chaos.checker.records import Outcome, Records
from cluster.chaos.history import Activity, History, numbers_of, outcome_of
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client import Client, InvalidRequestError, KibubuError
from kibubu_client.records import LINKED, PENDING, POST, VOID
from kibubu_shared.admin.vocabulary import CODE_CHAOS, CODE_PRINCIPAL, LEDGER_KES, STATUS_OK

BATCH = 4
WORKERS = 8
READERS = 2
THINK_S = 0.02  # the default
AMOUNT_MINOR_MAX = 2_000  # Sometimes more than an account has, so that some transfers are refused.
WAITING_MAX = 1_000  # Open reservations remembered for a later post or void.
AGAIN_SHARE = 0.05  # The share of answered batches that are sent again.
TIME_OUTS_S = (0, 0, 1, 2, 30)  # of reservations; 0 = none
FORGOTTEN_SHARE = 0.4  # The share of reservations with a time-out that are left to expire.
SCORED_SHARE = 0.5  # The share of batches that go through the fraud check.
LINKED_SHARE, PENDING_SHARE, END_SHARE = 0.15, 0.1, 0.2

PRELOAD_WALLETS = 1_000


class Traffic(Activity):
    def __init__(
        self, client: Client, accounts: list[int], history: History, seed: int, think_s: float = THINK_S
    ) -> None:
        super().__init__()
        self._client = client
        self._accounts = np.array(accounts, dtype=np.uint64)
        self._history = history
        self._think_s = think_s
        self._numpy = np.random.default_rng(seed)
        self._random = random.Random(seed)
        self._ids = IdSource()
        self._form = template(BATCH, amount_minor=1, ledger=LEDGER_KES, code=CODE_CHAOS)
        self._waiting: list[tuple[int, int, int, int]] = []  # id, debit, credit, amount
        self.refused_calls: list[str] = []  # Invalid requests, which are bugs in the test.
        self.started_ns = self.ended_ns = 0

    def description(self) -> str:
        return f"{WORKERS} clients with {BATCH} transfers a call and {1_000 * self._think_s:g} ms between two calls"

    async def run(self) -> None:
        self.started_ns = time.monotonic_ns()
        workers = [self._work() for _ in range(WORKERS)] + [self._read() for _ in range(READERS)]
        await asyncio.gather(*workers)
        self.ended_ns = time.monotonic_ns()

    async def _work(self) -> None:
        while not self._stopping.is_set():
            batch = self._next()
            if await self._send(batch) and self._random.random() < AGAIN_SHARE:
                await self._send(batch)
            await asyncio.sleep(self._think_s * self._random.uniform(0.5, 1.5))

    async def _send(self, batch: Records) -> bool:
        """Send a batch, record the result, and return whether it was answered."""
        rows = self._history.begin(batch)
        try:
            replies = await self._client.create_transfers(batch.tobytes())
        except KibubuError as error:
            if outcome_of(error) is Outcome.NOT_APPLIED:  # The history leaves an unknown outcome open.
                self._history.surely_not(rows)
            if isinstance(error, InvalidRequestError):
                self.refused_calls.append(str(error))
            return False
        self._history.acknowledged(rows, replies)
        self._remember_waiting(batch, replies)
        return True

    async def _read(self) -> None:
        """Keep reading two random accounts at once, and record the answers for the linearizability check."""
        while not self._stopping.is_set():
            numbers = self._random.sample(self._accounts.tolist(), 2)
            invoked_ns = time.monotonic_ns()
            try:
                answer = await self._client.lookup_accounts(ledger_pb2.LookupAccountsRequest(account_numbers=numbers))
            except KibubuError:
                continue
            self._history.read(invoked_ns, answer)
            await asyncio.sleep(self._think_s)

    def _next(self) -> Records:
        at = self._numpy.integers(0, len(self._accounts), BATCH)
        step = self._numpy.integers(1, len(self._accounts), BATCH)
        batch = fresh_batch(
            self._form, self._ids, self._accounts[at], self._accounts[(at + step) % len(self._accounts)]
        )
        batch["amount_minor"] = self._numpy.integers(1, AMOUNT_MINOR_MAX, BATCH)
        if self._random.random() < SCORED_SHARE:
            batch["code"] = CODE_PRINCIPAL
        kind = self._random.random()
        if kind < LINKED_SHARE:
            batch["flags"][:2] = LINKED  # Links the first three transfers.
        elif kind < LINKED_SHARE + PENDING_SHARE:
            batch["flags"][0] = PENDING
            batch["timeout_s"][0] = self._random.choice(TIME_OUTS_S)
        elif kind < LINKED_SHARE + PENDING_SHARE + END_SHARE and self._waiting:
            self._end_one(batch)
        return batch

    def _end_one(self, batch: Records) -> None:
        number, debit, credit, amount_minor = self._waiting[self._random.randrange(len(self._waiting))]
        if self._random.random() < 0.7:  # The others are ended a second time later, which must be refused.
            self._waiting.remove((number, debit, credit, amount_minor))
        batch["flags"][0] = self._random.choice((POST, VOID))
        batch["pending_id_hi"][0], batch["pending_id_lo"][0] = number >> 64, number & (1 << 64) - 1
        batch["debit_account"][0], batch["credit_account"][0] = debit, credit
        batch["amount_minor"][0] = self._random.randrange(amount_minor + 1) if batch["flags"][0] == POST else 0

    def _remember_waiting(self, batch: Records, replies: Records) -> None:
        if int(batch["flags"][0]) != PENDING or int(replies["status"][0]) != STATUS_OK:
            return
        if int(batch["timeout_s"][0]) and self._random.random() < FORGOTTEN_SHARE:
            return
        if len(self._waiting) < WAITING_MAX:
            parties = int(batch["debit_account"][0]), int(batch["credit_account"][0])
            self._waiting.append((numbers_of(batch[:1])[0], *parties, int(batch["amount_minor"][0])))


class Preload(Wallets):
    """Loads the ledger with millions of transfers between separate accounts, before or during a chaos run.

    The checker does not follow these transfers individually, but it counts their money and the hashes cover them.
    """

    def store(self, count: int) -> None:
        self.say(f"storing {count:,} transfers")
        self.grow_to(PRELOAD_WALLETS)
        super().store(count)
