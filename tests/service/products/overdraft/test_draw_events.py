"""A draw's feed event comes from a record under rules version 4, and from its legs afterwards."""

from contextlib import closing

from kibubu.overdraft.v1 import overdraft_pb2 as pb

from node.ledger import ruleset
from node.products.overdraft.notices import NOTICE
from tests.service.one_node import PIN
from tests.service.products.overdraft.lending import Lending


async def draws(folder):
    """Return the events of two rounds of draws, and the number of notices. The lender runs dry in the second."""
    lending = Lending.begin(folder)
    with closing(lending.bank):
        (lender,) = lending.town.parties([lending.lender.kind], shillings=2_500)
        lending.put_terms(lender=lender)
        borrowers, receipts = [await lending.borrower() for _ in range(5)], []
        for amounts in ([10_001] + [50_000] * 4, [40_000] * 5):
            payments = [{"payment": one, "pin": PIN} for one in map(lending.confirmed, borrowers, amounts, strict=True)]
            receipts += [
                one.outcome.receipt for one in (await lending.bank.call("MakePayments", payments=payments)).items
            ]
        events = [one.overdraft for one in lending.events() if one.overdraft.change == pb.CHANGE_DRAWN]
        assert [one.receipt for one in events] + [""] * 3 == receipts
        return events, len(NOTICE.page(lending.bank.store))


async def test_both_rules_versions_give_the_same_events_and_none_for_a_refused_draw(tmp_path, monkeypatch):
    derived, notices = await draws(tmp_path / "new")
    assert (len(derived), notices) == (7, 0)
    monkeypatch.setattr(ruleset, "NEWEST", ruleset.SAFEGUARDS)
    assert await draws(tmp_path / "old") == (derived, 10)
