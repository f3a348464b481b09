"""Savings and debts are not e-money, and every report keeps them apart."""

from contextlib import nullcontext
from datetime import date

import pytest
from click.testing import CliRunner
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_SAVE, PAYMENT_KIND_WITHDRAW_SAVINGS

from cluster.commands import books
from console.finance.interest import Terms, shares_of
from console.index import queries
from kibubu_client.currencies import currency_of
from node.ledger.columns import AccountKind
from node.service.accounts.sub_accounts import opening
from node.service.approvals.staff_rules import HOLDERS
from tests.console.compliance.returns.filing import go_to, index_until_now, monthly
from tests.console.office import _Caller
from tests.service.products.overdraft.lending import Lending
from tests.service.products.savings.bank import offer


@pytest.fixture
def world(office):
    """In November, KES 9,000 is saved and settled. Of two debts of 505, 100 is repaid and one is written off."""
    made, bank = Lending(office.bank), office.bank

    async def play():
        offer(bank.town.node)
        bank.town.commands([opening(bank.store, bank.me.account, AccountKind.SAVINGS, "Savings")])
        assert not (await made.pay(bank.me, 900_000, kind=PAYMENT_KIND_SAVE, payee="")).status
        bank.town.fund([(made.view.parties.system(404, "savings-bank"), -900_000)])
        debtor, defaulter = await made.borrower(), await made.borrower()
        for one in (debtor, defaulter):
            await made.pay(one, 60_000)
        bank.town.fund([(debtor.account, 10_000)])
        await made.collect()
        await made.approve(await made.propose_write_off(defaulter))
        return debtor

    debtor = office.run(play())
    go_to(office, "2026-12-01T09:00")
    office.run(made.pay(debtor, 10_000))
    index_until_now(office)
    return made


def test_only_e_money_shares_the_trust_accounts_interest(office, world):
    with office.served.parts.index.reading() as db:
        shares = shares_of(db, Terms(currency_of("KES"), date(2026, 11, 1), date(2026, 11, 30), 10**6, 90))
    assert {world.view.parties.kind_of(one) for one in shares.rows[:, 0].tolist()} == set(HOLDERS)


def test_a_withdrawal_is_shown_as_money_from_savings(office):
    world, bank = Lending(office.bank), office.bank

    async def play():
        offer(bank.town.node)
        bank.town.commands([opening(bank.store, bank.me.account, AccountKind.SAVINGS, "Savings")])
        await world.pay(bank.me, 500, kind=PAYMENT_KIND_SAVE, payee="")
        return await world.pay(bank.me, 100, kind=PAYMENT_KIND_WITHDRAW_SAVINGS, payee="")

    paid = office.run(play())
    index_until_now(office)
    page = office.user("neema", "care").get("/search", q=paid.receipt)
    assert ("KES 1.00 from Savings to" in page, "Request a reversal" in page) == (True, False)
    with office.served.parts.index.reading() as db:
        row, *_ = queries.payments_of(db, [office.bank.me.account], queries.Span())
    assert (row["payer_name"], row["payee"]) == ("Savings", office.bank.me.account)


def test_trial_balances_and_the_return_show_both_sides(office, world, monkeypatch):
    finance = office.user("juma", "finance")
    found = monthly(finance, "2026-11")
    names = "Savings", "Savings bank", "Customers' debts", "Overdrafts control account"
    assert [found["Trial balance"].get(name) for name in names] == [
        [0, 0, 9_000, 9_000, 0, 9_000], [0, 9_000, 0, -9_000, 9_000, 0],
        [0, 605, 1_010, 405, 605, 1_010], [0, 1_010, 605, -405, 1_010, 605],
    ]  # fmt: skip
    assert (found["Summary"]["Value of payments"], found["Tie-out"]["Difference"]) == ([1_200], [0])
    assert found["Payments"]["Not in the total: Overdraft repayment"][:2] == [1, 100]
    assert "debts 405.00 0.00 101.00 506.00" in finance.get("/books")
    finance.get("/books/journal?from=2026-11-01&to=2026-11-30&as=csv")
    assert all(f",14-0,{name}," in finance.last.text for name in names[2:])
    monkeypatch.setattr(books, "usual_caller", lambda: nullcontext(_Caller(office, "operator/amina")))
    for words, debts in ((["--day", "2026-11-30"], "405.00"), ([], "506.00")):
        shown = CliRunner().invoke(books.trial_balance, words, env={"COLUMNS": "200"}).output
        shown = " ".join(shown.replace("│", " ").split())
        assert "- customers 9,000.00 - savings-bank -9,000.00" in shown
        assert f"- customers {debts} - overdrafts -{debts}" in shown
