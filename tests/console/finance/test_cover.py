"""Today's cover, and the open items that explain it."""

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2

from console.finance.balances import BalanceRow
from console.finance.bank.coverage import latest_position
from console.finance.cover import Queues, cover_of
from kibubu_admin.vocabulary import AccountKind
from tests.console.finance.bank.desk import TODAY, Desk, statement


def queues(reported_minor=0, token=""):
    """The partner holds 1 + 2 + 8 + 16 - 32 less than the ledger says. Payments 01 and 02 are in two queues each."""
    differences = [
        {"open_minor": 1, "mismatch": {"payment_id": "01"}},
        {"open_minor": -2, "mismatch": {"payment_id": "02", "is_incoming": True}},
        {"open_minor": 4, "mismatch": {"payment_id": "04"}, "is_pending": True},
    ]
    incoming = [
        {
            "incoming_id": f"{minor:02}",
            "shortfall_minor": minor,
            "incoming": {"partner": "hub", "is_trust_deposit": minor == 64},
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


def test_a_higher_reported_balance_is_no_cover_and_an_endless_queue_is_incomplete():
    assert queues(5_000).parts()[-1].amount_minor == 0
    assert not queues(token="more").is_complete
