"""The analysts' cases, labels and lists, against a real node."""

import pytest

from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision
from tests.console.conftest import database_table


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def analysts(office):
    return office.user("imani", "analyst"), office.user("chege", "analyst")


def held_ids(office, count):
    bank = office.bank
    bank.town.check.decision = FraudDecision.HOLD
    payers = bank.town.parties([AccountKind.CUSTOMER] * count, shillings=10_000)
    return [office.run(bank.id_of(office.run(bank.pay(one)).receipt)).hex() for one in payers]


def test_only_the_analyst_who_took_a_case_decides_it(office, analysts):
    (imani, chege), here = analysts, f"/payments/{held_ids(office, 1)[0]}"
    assert "Taken by imani" in imani.post(f"{here}/case", case="take", owner="")
    assert chege.get("/payments").endswith("imani")
    for path, form in ((f"{here}/case", {"case": "take"}), (f"{here}/case", {"case": "return"}), (here, {})):
        assert "imani has taken this case" in chege.post(path, verdict="release", **form)
    assert "Taken by chege" in chege.post(f"{here}/case", case="take", owner="imani")
    assert "Nobody has taken" in chege.post(f"{here}/case", case="return")
    assert "The payment was rejected" in imani.post(here, verdict="refuse", comment="A mule")
    assert "already been decided" in chege.post(f"{here}/case", case="take")


def test_the_whole_queue_can_be_reached(office):
    ids, imani = held_ids(office, 52), office.user("imani", "analyst")
    imani.get("/payments")
    first = imani.last.text
    imani.follow("after")
    assert [(one in first, one in imani.last.text) for one in ids] == [(True, False)] * 50 + [(False, True)] * 2
    assert '<span class="count">52</span>' in first


def test_a_completed_payment_is_marked_as_fraud(office, analysts):
    bank, (imani, chege) = office.bank, analysts
    here = f"/labels/{office.run(bank.id_of(office.run(bank.pay()).receipt)).hex()}"
    assert "Choose an option" in imani.post(here, label="fraud", source="rumour", comment="x")
    imani.post(here, label="fraud", source="customer_report", comment='A "prize" scam')
    assert 'Reason A "prize" scam Decided by imani' in chege.get(here)
    (label,) = office.run(bank.call("ListLabels", "operator/wafula")).labels
    assert (label.is_fraud, label.source, label.author) == (True, "customer_report", "imani")


def test_a_number_is_blocked_at_once_and_unblocked_by_two(analysts):
    imani, chege = analysts
    entry = {"phone": "0799 000 001", "verdict": "refuse", "reason": "A mule"}
    assert "must not be in the past" in imani.post("/lists", until="2020-01-01", **entry)
    assert "+254799000001 Block list 2100-01-01" in imani.post("/lists", until="2100-01-01", **entry)
    imani.post("/lists/remove", msisdn="254799000001")
    assert "pending approval" in imani.confirm()
    assert "Block list 2100" in chege.get("/lists", find="0799000001")
    assert "The change has been applied" in chege.approve(imani.last.url.path)
    assert "254799000001" not in chege.get("/lists")
