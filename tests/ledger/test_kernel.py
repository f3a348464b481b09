"""The kernel against a plain model: random batches with chains, reservations, time-outs, retries, reused ids, amounts
at the edge of 64 bits, frozen and closed accounts, checkpoints, restarts and crashes."""

from __future__ import annotations

import itertools
import random
import shutil
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag
from node.ledger.layout import P_STATE
from node.ledger.records import AMOUNT_MINOR_MAX, Records, TransferFlag
from node.ledger.statuses import FraudDecision
from node.ledger.tables import PENDING_TABLE_MIN
from tests.ledger.building import KES, USD, command, decided, transfer
from tests.ledger.model import ID_MAX, Account, Model
from tests.ledger.twins import Twins

SECOND = 10**9
ISSUANCE, BOUNDED, OVERDRAWN, FREE, DOLLARS_A, DOLLARS_B = range(1, 7)

# --- what a step may be -----------------------------------------------------------------------------------------------

numbers = st.integers(1, 24).map(lambda n: n if n % 3 else n << 64 | n)
transfer_ids = st.one_of(numbers, numbers, numbers, st.sampled_from([0, ID_MAX, 1 << 127]))
accounts = st.one_of(
    st.integers(ISSUANCE, FREE), st.integers(ISSUANCE, FREE), st.sampled_from([0, DOLLARS_A, DOLLARS_B, 7, 2**64 - 1])
)
amounts = st.one_of(
    st.integers(1, 60),
    st.integers(1, 60),
    st.sampled_from([-1, 0, 1 << 62, AMOUNT_MINOR_MAX - 30, AMOUNT_MINOR_MAX]),
)
LINKED, PENDING = TransferFlag.LINKED, TransferFlag.PENDING
POST, VOID = TransferFlag.POST, TransferFlag.VOID


def rarely(common: object, *rare: object) -> st.SearchStrategy[object]:
    return st.sampled_from([common] * 12 + list(rare))


moves = st.fixed_dictionaries(
    {
        "number": transfer_ids,
        "debit": accounts,
        "credit": accounts,
        "amount": amounts,
        "flags": st.sampled_from([0, 0, LINKED, PENDING, PENDING, PENDING | LINKED]),
        "timeout_s": rarely(0, 1, 2**32 - 1),
        "pending_id": rarely(0, 3),
        "ledger": rarely(KES, 0, USD),
        "code": rarely(9, 0),
        "scoring": rarely(0, 1),
    }
)
reservations = st.fixed_dictionaries(
    {
        "number": numbers,
        "debit": st.integers(ISSUANCE, FREE),
        "credit": st.integers(ISSUANCE, FREE),
        "amount": st.integers(1, 60),
        "flags": st.sampled_from([PENDING, PENDING | LINKED]),
        "timeout_s": st.sampled_from([0, 1, 2]),
    }
)
ends = st.fixed_dictionaries(
    {
        "number": transfer_ids,
        "debit": rarely(0, ISSUANCE, BOUNDED),
        "credit": rarely(0, BOUNDED, FREE),
        "amount": st.sampled_from([0, 0, 0, 1, 20, 60, AMOUNT_MINOR_MAX]),
        "flags": st.sampled_from([POST, POST, VOID, POST | LINKED, VOID | LINKED, POST | VOID, 64]),
        "pending_id": transfer_ids,
        "ledger": rarely(0, KES, USD),
        "timeout_s": rarely(0, 1),
    }
)
retries = st.tuples(st.integers(0, 200), st.integers(1, 4))  # of so many from there on, of all that was sent before
batches = st.lists(st.one_of(moves, reservations, ends, retries), min_size=1, max_size=10)
verdicts = st.lists(
    st.sampled_from([*[FraudDecision.ALLOW] * 5, *[FraudDecision.NOT_SCORED] * 3, *FraudDecision]),
    min_size=1,
    max_size=9,
)
steps = st.one_of(
    st.tuples(st.just("transfers"), batches),
    st.tuples(st.just("transfers"), batches),
    st.tuples(st.just("scored"), batches, verdicts),
    st.tuples(st.just("scored"), batches, verdicts),
    st.tuples(st.just("flags"), st.integers(ISSUANCE, DOLLARS_B), st.sampled_from([0, 1, 1, 2, 4])),
    st.tuples(st.just("limit"), st.integers(ISSUANCE, DOLLARS_B), st.sampled_from([0, 30, AMOUNT_MINOR_MAX])),
    st.tuples(st.just("wait"), st.sampled_from([SECOND // 2, SECOND, 3 * SECOND, 4 * 10**18])),
    st.tuples(st.sampled_from(["no_op", "write", "written", "restart", "crash"])),
)


def may_be_scored(record: Records) -> bool:
    return not int(record["flags"][0]) & (POST | VOID) and int(record["amount_minor"][0]) > 0


class Play:
    """Interprets steps; `sent` is what retries choose from."""

    def __init__(self, folder: Path, *, model: Model | None = None, checkpoint_transfers_max: int = 400_000) -> None:
        self.twins = Twins(folder, model=model, checkpoint_transfers_max=checkpoint_transfers_max)
        self.sent: list[Records] = []
        for ledger, flags, limit in (
            (KES, 0, 0),
            (KES, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS, 0),
            (KES, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS, 25),
            (KES, 0, 0),
            (USD, 0, 0),
            (USD, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS, 0),
        ):
            self.twins.create_account(ledger, flags, limit)

    def step(self, kind: str, *details: object) -> None:
        twins = self.twins
        match kind, details:
            case "transfers", (list() as batch,):
                self._transfers(batch)
            case "scored", (list() as batch, list() as found):
                self._transfers(batch, found)
            case "flags", (account, flags):
                twins.change(command(set_flags=raft_pb2.SetFlags(account_number=account, flags=flags)))
            case "limit", (account, limit):
                action = raft_pb2.SetOverdraftLimit(account_number=account, overdraft_limit_minor=limit)
                twins.change(command(set_overdraft_limit=action))
            case "wait", (int() as nanoseconds,):
                twins.wait(min(nanoseconds, 9 * 10**18 - twins.now_ns))
            case "no_op", ():
                twins.no_op()
            case (("write" | "written"), ()):
                twins.checkpoint(wait=kind == "written")
            case "restart", ():
                twins.restart()
            case "crash", ():
                twins.crash()

    def _transfers(self, batch: list[object], found: list[FraudDecision] | None = None) -> None:
        """`found`: what the fraud check says, in turn; a retry may get another verdict than the first time."""
        records: list[Records] = []
        for member in batch:
            match member:
                case dict():
                    records.append(transfer(**member))
                case (int() as first, int() as length) if self.sent:
                    first %= len(self.sent)
                    records += self.sent[first : first + length]
        self.sent += records
        if records and found is None:
            self.twins.transfers(records)
        elif records:
            turns = itertools.cycle(found)
            decisions = [next(turns) if may_be_scored(record) else FraudDecision.NOT_SCORED for record in records]
            self.twins.transfers(decided(records, decisions), scored=True)

    def end(self) -> None:
        self.twins.check_histories()
        self.twins.check_books()
        self.twins.store.close()


def play(folder: Path, script: list[tuple[object, ...]], model: Model | None = None) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    game = Play(folder, model=model)
    try:
        for kind, *details in script:
            game.step(str(kind), *details)
        game.end()
    finally:
        game.twins.store._db.close()


# --- the tests --------------------------------------------------------------------------------------------------------


@given(st.lists(steps, min_size=1, max_size=14))
def test_same_as_the_model(tmp_path_factory: pytest.TempPathFactory, script: list[tuple[object, ...]]) -> None:
    play(tmp_path_factory.getbasetemp() / "model", script)


class OneTooGenerous(Model):
    """A planted bug: an account may be overdrawn by one cent more than its limit."""

    def has_funds(self, account: Account, amount: int) -> bool:
        bounded = account.flags & AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
        return not bounded or account.available + account.overdraft_limit + 1 >= amount


@pytest.mark.timeout(600)
def test_model_test_finds_a_planted_bug(tmp_path: Path) -> None:
    """Without this, a comparison that compares nothing would pass for ever. (Whether a random search meets it within so
    many examples depends on what else was imported: Hypothesis draws from the constants that it finds there.)"""
    overdrawn = [
        {"number": 1, "debit": ISSUANCE, "credit": BOUNDED, "amount": 10},
        {"number": 2, "debit": BOUNDED, "credit": FREE, "amount": 11},
    ]
    play(tmp_path / "right", [("transfers", overdrawn)])
    with pytest.raises(AssertionError):
        play(tmp_path / "planted", [("transfers", overdrawn)], OneTooGenerous())


# --- long runs: tables grow, pending transfers come and go by the hundred -------------------------------------------


def random_batch(chance: random.Random, sent: list[Records], ids_total: int) -> list[Records]:
    records: list[Records] = []
    for _ in range(chance.choice([1, 3, 40, 300])):
        kind = chance.random()
        number = chance.randrange(1, ids_total) << chance.choice([0, 64])
        linked = LINKED if chance.random() < 0.15 else 0
        debit, credit = chance.sample(range(ISSUANCE, FREE + 1), 2)
        if kind < 0.3:
            records.append(transfer(number, debit, credit, chance.randint(1, 90), flags=linked))
        elif kind < 0.6:
            timeout_s = chance.choice([0, 1, 2, 5])
            fields = {"flags": PENDING | linked, "timeout_s": timeout_s}
            records.append(transfer(number, debit, credit, chance.randint(1, 9), **fields))
        elif kind < 0.9:
            earlier = chance.choice(sent)[0] if sent else transfer(1)[0]
            pending_id = int(earlier["id_hi"]) << 64 | int(earlier["id_lo"])
            flags = chance.choice([POST, VOID]) | linked
            records.append(transfer(number, amount=chance.choice([0, 0, 1, 5]), flags=flags, pending_id=pending_id))
        elif sent:
            first = chance.randrange(len(sent))
            records += sent[first : first + chance.randint(1, 3)]
    return records[:400]


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long
@pytest.mark.unhurried
def test_long_random_histories(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    game = Play(tmp_path, checkpoint_transfers_max=700)
    rows_max = 0
    for _ in range(60):
        batch = random_batch(chance, game.sent[-4_000:], 40_000)
        if batch:
            game.sent += batch
            chances = [FraudDecision.ALLOW] * 8 + list(FraudDecision)
            found = [chance.choice(chances) if may_be_scored(record) else FraudDecision.NOT_SCORED for record in batch]
            scored = chance.random() < 0.5
            game.twins.transfers(decided(batch, found) if scored else batch, scored=scored)
            rows_max = max(rows_max, np.count_nonzero(game.twins.plain.state.pending.table_rows[:, P_STATE]))
        game.twins.wait(chance.choice([1, SECOND // 3, SECOND]))
        what = chance.random()
        if what < 0.3:
            game.step(chance.choice(["write", "written", "crash", "restart", "no_op"]))
        elif what < 0.4:
            game.step("flags", chance.randint(ISSUANCE, FREE), chance.choice([0, 1, 1, 2]))
    assert rows_max > PENDING_TABLE_MIN // 2
    game.end()
