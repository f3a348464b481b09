"""Today's cover, and the open items that explain it."""

from contextlib import closing
from functools import partial

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2

from console.finance.balances import BalanceRow
from console.finance.bank.coverage import latest_position
from console.finance.trust import Queues, cover_of
from kibubu_shared.admin.vocabulary import AccountKind
from tests.console.finance.bank.desk import TODAY, Desk, statement
from tests.service.products.rails.finance import Finance
from tests.service.products.rails.test_reconciliation import PRICE, line, pay
from tests.service.products.rails.test_take_backs import PART, Scheme


def queues(reported_minor=0, token=""):
    """The partner holds 1 + 2 + 8 + 16 - 32 less than the ledger says. Payments 01 and 02 are in two queues each."""
    differences = [
        {"open_minor": 1, "mismatch": {"payment_id": "01"}},
        {"open_minor": -2, "mismatch": {"reference": "2", "is_incoming": True}},
        {"open_minor": 4, "mismatch": {"payment_id": "04"}, "is_pending": True},
    ]
    incoming = [
        {
            "shortfall_minor": minor,
            "incoming": {"partner": "hub", "reference": f"{minor}", "is_trust_deposit": minor == 64},
        }
        for minor in (2, 8, 64)
    ]
    outgoing = [
        {
            "payment_id": bytes([minor]),
            "amount_minor": minor,
            "state": f"STATE_{state}",
            "partner": "hub",
            "currency": "KES",
        }
        for minor, state in ((1, "FAILED"), (4, "NEEDS_REVIEW"), (16, "FAILED"), (32, "SETTLED"))
    ]
    partner = {"partner": "hub", "prepaid_minor": 996, "reported_minor": reported_minor, "report_time_ns": 1}
    answers = [
        pb.ListPartnersResponse(partners=[partner]),
        reconciliation_pb2.ListDifferencesResponse(differences=[one | {"partner": "hub"} for one in differences]),
        pb.ListIncomingPaymentsResponse(payments=incoming, next_page_token=token),
        pb.ListOutgoingPaymentsResponse(payments=outgoing),
    ]
    by_name = {type(one).__name__.replace("Response", "Request"): one for one in answers}
    return Queues(lambda request: by_name[type(request).__name__], "KES")


def test_each_open_item_counts_once_and_the_rest_is_unexplained(records, index):
    bank = Desk(records, index)
    bank.take(statement(4_993, (TODAY, -64), (TODAY, 300)))
    bank.issue("i", TODAY, 200)
    rows = [
        BalanceRow(AccountKind.ISSUANCE, 0, "", "", -5_200, 0, 0),
        BalanceRow(AccountKind.LIQUIDITY, 1, "", "partner-hub", -1_000, 0, 0),
        BalanceRow(AccountKind.SUSPENSE, 2, "", "suspense", 200, 0, 0),
    ]
    found = cover_of(latest_position(bank.scope), rows, bank.matches, bank.matches.open_entries(), queues(901))
    assert (found.held_minor, found.owed_minor, found.is_complete) == (5_229 + 901 + 4, 6_200, True)
    assert [one.amount_minor for one in found.parts] == [236, -200, -3, -8, 16, -100, -7]
    assert [one.amount_minor for one in found.neutral] == [200, 4, 64]


@pytest.mark.parametrize("debits", [[], [(TODAY, -300)]])
def test_a_prepayment_is_not_counted_both_at_the_bank_and_at_the_partner(records, index, debits):
    bank = Desk(records, index)
    bank.take(statement(900, *debits, days=(TODAY, TODAY)))
    bank.issue("i", TODAY, -300)
    rows = [
        BalanceRow(AccountKind.ISSUANCE, 0, "", "", -700, 0, 0),
        BalanceRow(AccountKind.LIQUIDITY, 1, "", "partner-hub", -300, 0, 0),
    ]
    found = cover_of(latest_position(bank.scope), rows, bank.matches, bank.matches.open_entries(), queues(996))
    assert (found.held_minor, found.owed_minor, found.parts[-1].amount_minor) == (900, 1_000, -100)


class Partner(Finance, Scheme):
    async def effects(self):
        """Return the amounts of differences, shortfalls, contradicted payments, and what is unexplained."""
        found = await self.as_staff(lambda caller: Queues(partial(caller.leader, None), "KES"))
        return [one.amount_minor for one in found.parts()]


async def test_the_queues_of_a_leader_explain_what_the_partner_lacks(tmp_path):
    with closing(Partner(tmp_path)) as hub:
        await hub.move("hub", "issuance", 50_000)  # a prepayment
        await pay(hub, 1, pb.OUTCOME_FAILED)
        await hub.report(1, pb.OUTCOME_SETTLED, partner="hub")
        await pay(hub, 2, pb.OUTCOME_ACCEPTED)
        await hub.wait(3_600)
        assert len(await hub.in_review()) == 2
        await hub.receive(amount_minor=700)
        await hub.move("otieno", "fees", hub.available("otieno"))
        await hub.amend(**PART)
        await hub.receive(reference="REF-2", amount_minor=30, payee="0712000999")  # goes to suspense
        held = {"partner": "hub", "currency": "KES", "amount_minor": 50_000 - 2 * PRICE}
        await hub.call("ReportOutcomes", "connector/a", balances=[held])
        assert await hub.effects() == [0, -100, -PRICE, -630]
        await hub.reconcile([line(hub, 1), line(hub, 2)])  # It has neither credit.
        assert await hub.effects() == [-PRICE - 730, 0, 0, 0]


def test_a_higher_reported_balance_is_no_cover_and_an_endless_queue_is_incomplete():
    assert queues(5_000).parts()[-1].amount_minor == 0
    assert not queues(token="more").is_complete
