"""The remembered totals of debts, which spare a draw the reading of its debt's whole history."""

import random
from unittest.mock import Mock

import pytest
from msgspec.structs import asdict

from kibubu_client.country_clock import clock_of
from node.products.overdraft import records
from tests.service.products.overdraft.lending import Lending

CLOCK = clock_of("KES")


@pytest.fixture
async def lending(tmp_path):
    begun = Lending.begin(tmp_path)
    yield begun
    begun.bank.close()


@pytest.mark.parametrize("seed", range(4))
async def test_totals_match_the_history_after_draws_fees_and_repayments(lending, seed):
    chance, known, borrower = random.Random(seed), records.KnownDebts(lending.bank.store), await lending.borrower(0)
    (friend,) = lending.town.parties([records.AccountKind.CUSTOMER], shillings=50_000)
    account, firsts, drawn_ns = (await lending.of(borrower)).debt_account_number, set(), 0
    for step in range(60):
        if (action := chance.random()) < 0.55:
            paid = await lending.pay(borrower, 15_000 + 100 * step)
            drawn_ns = paid.timestamp_ns if paid.receipt and paid.borrowed_minor else drawn_ns
        elif action < 0.85:
            owed_minor = (await lending.of(borrower)).owed_minor
            amount_minor = chance.choice([owed_minor or 5_000, 5_000 + step])
            await lending.pay(friend, amount_minor, kind="PAYMENT_KIND_SEND_MONEY", payee=borrower.phone)
            await lending.collect()
        else:
            await lending.days_pass(1)
        if chance.random() < 0.5:
            totals, whole = known.totals(account, CLOCK), asdict(records.read_debt(lending.bank.store, account, CLOCK))
            del whole["entries"]
            assert asdict(totals) == whole
            assert totals.owed_minor == records.owed_minor(lending.bank.store, account)
            assert totals.drawn_ns == (drawn_ns if totals.owed_minor else 0)
            firsts.add(totals.first)
    assert len(firsts - {None}) > 1  # One debt has ended and another has begun.


@pytest.mark.parametrize(("debts_max", "changes"), [(records.KNOWN_DEBTS_MAX, 2), (1, 10)])
async def test_only_new_changes_are_read_while_a_debt_is_remembered(lending, monkeypatch, debts_max, changes):
    borrowers = [await lending.borrower(0), await lending.borrower(0)]
    monkeypatch.setattr(records, "KNOWN_DEBTS_MAX", debts_max)
    for draw in range(5):
        for borrower in borrowers:
            assert (await lending.pay(borrower, 15_000 + 100 * draw)).borrowed_minor
    monkeypatch.setattr(records, "DebtChange", read := Mock(wraps=records.DebtChange))
    assert (await lending.of(borrowers[0])).borrowed_minor == 76_000
    assert read.call_count == changes
