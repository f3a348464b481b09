"""The tie-out against the ledger's own accounts, for every kind of payment and whatever becomes of it."""

import asyncio
from collections import defaultdict
from contextlib import closing
from datetime import date

import pytest

from console.compliance.returns.figures import Month, tie_out
from console.index import queries
from console.index.search_index import SearchIndex
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.reports.books import TrialRow
from tests.console.index.watched import Watched
from tests.service.every_kind.test_every_kind import CELLS
from tests.service.town import KES, UGX

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler


@pytest.mark.parametrize("circumstances", [("paid", "released", "refused", "ugx"), ("back", "part", "spent")])
def test_every_kind_of_payment_ties_to_the_ledgers_accounts(tmp_path, circumstances):
    async def play():
        for row, column in CELLS:
            if column in circumstances:
                to = row.to if row.to in ("agent", "till", "paybill") else "customer"
                await town.play(row.way, to, column, UGX if column == "ugx" else KES)
        with index.writing() as db:
            await town.indexed(db)
        return await town.accounts()

    (tmp_path / "node").mkdir()
    town, sums = Watched(tmp_path / "node"), defaultdict(lambda: [0, 0])
    with closing(town.node.store), closing(SearchIndex(tmp_path, b"key")) as index:
        for one in asyncio.run(play()):
            sums[one.ledger, one.kind][0] += one.debits_posted_minor
            sums[one.ledger, one.kind][1] += one.credits_posted_minor
        for letters in ("KES", "UGX"):
            month = Month(currency_of(letters), date(2026, 11, 1))
            trial = [TrialRow(*key, *both, *both) for key, both in sums.items() if key[0] == month.currency.number]
            with index.reading() as db:
                value_minor = sum(row["amount_minor"] for row in queries.revenue(db, *month.ledger_and_days))
                tie = tie_out(db, month, {0: value_minor}, trial)
            assert (letters, tie.explained_minor, tie.agrees) == (letters, tie.debits_minor, True)
            assert value_minor or letters == "UGX"
