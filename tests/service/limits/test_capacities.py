"""What a leader holds or does at once. The limits are made small: beyond them nothing is lost and nothing grows."""

import asyncio

import pytest

from node.service.payments import parties, pipeline
from tests.service.leader import Check, Leader

PHONES = ("254712000001", "254712000002")


@pytest.mark.parametrize(("most", "rounds"), [(2, [2]), (1, [1, 1])])
async def test_payments_that_are_scored_at_once(books, monkeypatch, most, rounds):
    scored = []

    class Counting(Check):
        async def score(self, rows, meanwhile, ledgers=()):
            scored.append(len(rows))
            return await super().score(rows, meanwhile, ledgers)

    monkeypatch.setattr(pipeline, "PAYMENTS_IN_SCORE_MAX", most)
    await Leader(books.node).pay(900)
    leader = Leader(books.node, fraud=Counting())
    back = leader.pay(902, payer_msisdn=PHONES[1], payee=PHONES[0], amount_minor=5_000)
    assert [one.status_name for one in await asyncio.gather(leader.pay(901), back)] == ["ok", "ok"]
    assert scored == rounds


@pytest.mark.parametrize("most", [1, 2])
async def test_numbers_and_names_that_are_remembered(books, monkeypatch, most):
    monkeypatch.setattr(parties, "HANDLES_REMEMBERED_MAX", most)
    monkeypatch.setattr(parties, "NAMES_REMEMBERED_MAX", most)
    leader = Leader(books.node)
    for _ in range(2):
        quote = leader.quote()
        assert (quote.payer_name, quote.payee_name) == ("Wanjiku", "Otieno")
        assert 0 < len(leader.view.parties._handles) <= most
        assert 0 < len(leader.view.parties._profiles) <= most
