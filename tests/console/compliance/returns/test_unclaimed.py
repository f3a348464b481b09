"""The list of unclaimed balances."""

import csv
import io
from datetime import date

import pytest
from kibubu.raft.v1 import raft_pb2

from console.compliance.returns.return_pages import months_before
from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, TransferCode
from node.payments.plan import Leg, pack_chain
from node.service.accounts.sub_accounts import SubAccounts, opening
from tests.console.compliance.returns.filing import go_to, index_until_now, workbook
from tests.service.one_node import PIN


def listed(client, **query):
    text = client.get("/returns/unclaimed", **query, **{"as": "csv"})
    assert client.last.status_code == 200, text
    return {int(row["Account"]): row for row in csv.DictReader(io.StringIO(client.last.content.decode("utf-8-sig")))}


def post(office, debit, credit, amount_minor, code):
    town = office.bank.town
    leg = Leg(debit, credit, amount_minor, code, 404, transfer_id=town.new_id())

    async def submit():
        return await office.bank.leader.admission.submit(transfers=pack_chain(town.new_id(), [leg]))

    assert not office.run(submit()).replies["status"].any()


def test_only_the_owners_own_actions_are_activity(office):
    bank, town = office.bank, office.bank.town
    people = town.parties([AccountKind.CUSTOMER] * 7, shillings=1_000)
    passive, saver, in_time, too_late, returning, new_pin, wrong_pin = people
    town.parties([AccountKind.CUSTOMER])  # has no money
    town.commands([opening(bank.store, saver.account, AccountKind.SAVINGS, "Savings")])
    savings = SubAccounts(bank.store).of(saver.account, AccountKind.SAVINGS)
    post(office, saver.account, savings, 100_000, TransferCode.SAVINGS_RELEASED)
    go_to(office, "2027-06-30T23:59")
    office.run(bank.pay(in_time, amount_minor=5_000))
    go_to(office, "2027-07-01")
    office.run(bank.pay(too_late, amount_minor=5_000))
    town.parties([AccountKind.CUSTOMER], shillings=5)  # is too new
    go_to(office, "2029-01-10")
    office.run(bank.pay(payee=passive.phone, amount_minor=7_000))
    mistake = office.run(bank.pay(payee=passive.phone, amount_minor=9_000))
    proposed = office.run(bank.propose(mistake.receipt))
    office.run(bank.decide(proposed.receipt))
    post(office, town.system("issuance"), savings, 300, TransferCode.INTEREST)
    post(office, savings, town.system("excise"), 45, TransferCode.WITHHOLDING_TAX)
    post(office, passive.account, town.system("fees"), 100, TransferCode.FEE)
    post(office, passive.account, bank.biller.account, 200, TransferCode.OVERDRAFT_REPAYMENT)
    office.run(bank.pay(kind=PaymentKind.PAY_TILL, payee=bank.shop.number))
    office.run(bank.pay(kind=PaymentKind.CASH_OUT, payee=bank.agent.number))
    office.run(bank.pay(wrong_pin, pin="0001"))
    change = {"request_id": bank.new_id(), "msisdn": new_pin.phone, "currency": "KES", "pin": PIN, "new_pin": "8351"}
    assert office.run(bank.call("ChangePin", **change)).status_name == "ok"
    go_to(office, "2029-07-01")
    office.run(bank.pay(returning, payee=passive.phone))
    town.commands([raft_pb2.Command(set_name=raft_pb2.SetName(account_number=passive.account, name="=1+1"))])
    index_until_now(office)

    finance = office.user("juma", "finance")
    rows = listed(finance, day="2029-06-30")
    idle = bank.friend, bank.shop, bank.biller, passive, saver, in_time, returning, wrong_pin
    assert list(rows) == [one.account for one in idle]
    columns = "Number", "Last activity", "Balance", "Savings", "Total", "Used again on"
    assert [[rows[one.account][name] for name in columns] for one in (passive, saver, in_time, returning)] == [
        [f"+{passive.phone}", "", "1067.00", "0.00", "1067.00", ""],
        [f"+{saver.phone}", "", "0.00", "1002.55", "1002.55", ""],
        [f"+{in_time.phone}", "2027-06-30", "950.00", "0.00", "950.00", ""],
        [f"+{returning.phone}", "", "1000.00", "0.00", "1000.00", "2029-07-01"],
    ]
    assert too_late.account in listed(finance, day="2029-06-30", months=23)
    assert list(listed(finance, day="2029-06-30", first=saver.account, last=saver.account)) == [saver.account]
    assert listed(finance, day="2028-11-23") == listed(finance, day="2029-06-30", currency="UGX") == {}
    names = workbook(finance, "/returns/unclaimed", day="2029-06-30", **{"as": "xlsx"}).active["C"]
    assert ("=1+1", "s") in [(cell.value, cell.data_type) for cell in names]
    assert rows[passive.account]["Name"] == "'=1+1"


def test_a_list_is_whole_or_refused(office, monkeypatch):
    monkeypatch.setattr("console.compliance.returns.return_pages.SHEET_ROWS_MAX", 3)
    go_to(office, "2027-01-01T12:00")
    index_until_now(office)
    go_to(office, "2027-01-02")
    finance, third = office.user("juma", "finance"), office.bank.agent.account
    for query, problem in (
        ({"day": "2027-01-02"}, "has not ended"), ({"day": "2027-01-01"}, "has only reached"), ({"day": ""}, "a date"),
        ({"months": "0"}, "from 1 to 240"), ({"months": "241"}, "from 1 to 240"), ({"first": 9, "last": 8}, "from 9"),
        ({}, f"end this part at account {third}."),
    ):  # fmt: skip
        assert problem in finance.get("/returns/unclaimed", **{"day": "2026-12-31", "months": "1"} | query)
        assert finance.last.status_code == 400
    parts = [listed(finance, day="2026-12-31", months=1, **one) for one in ({"last": third}, {"first": third + 1})]
    assert [len(one) for one in parts] == [3, 2]


@pytest.mark.parametrize(
    ("day", "months", "earlier"),
    [("2029-06-30", 24, "2027-06-30"), ("2028-02-29", 12, "2027-02-28"), ("2027-01-31", 2, "2026-11-30")],
)
def test_months_are_calendar_months(day, months, earlier):
    assert str(months_before(date.fromisoformat(day), months)) == earlier
