"""Interest accrues daily. New products post it monthly, and earlier ones keep their rule."""

from types import SimpleNamespace

import pytest
from kibubu.raft.v1.raft_pb2 import Command, PutDocument
from kibubu.savings.v1.savings_pb2 import GetSavingsTermsRequest

from kibubu_client.country_clock import HOME, date_of_day
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.ruleset import NEWEST, SAFEGUARDS
from node.products.savings import jobs, terms
from node.products.savings.orders import SAVE, WITHDRAW
from node.products.savings.rules import last_posting_day
from node.service.accounts.status import closing_records, is_closed
from node.service.accounts.sub_accounts import opening
from node.service.rpc.errors import InvalidRequestError
from tests.service.one_node import OneNode
from tests.service.products.savings.bank import Bank, document, put_terms
from tests.service.street import Context

MARCH_20 = 20_897  # of 2027


@pytest.mark.parametrize(
    ("rules", "first", "from_march_10", "last_posted"),
    [
        (NEWEST, None, None, "02-28"), (NEWEST, "daily", None, "03-20"), (NEWEST, None, "daily", "03-20"),
        (SAFEGUARDS, None, None, "03-20"), (SAFEGUARDS, None, "monthly", "03-09"),
    ],
)  # fmt: skip
def test_terms_keep_their_rule_unless_they_state_another(tmp_path, rules, first, from_march_10, last_posted):
    node = OneNode(tmp_path)
    for version in (rules, NEWEST):  # Storing the same terms again after an upgrade changes nothing.
        node.put_rules(version)
        put_terms(node, document(posting=first))
    put_terms(node, document("2027-03-10T00:00:00", posting=from_march_10))
    assert str(date_of_day(last_posting_day(node.store, "KES", MARCH_20))) == f"2027-{last_posted}"
    node.store.close()


async def test_savers_cause_no_transfer_until_the_month_ends_or_they_withdraw_everything(town):
    bank, (stays, leaves) = await monthly_savers(town, 2)
    transfers = bank.store.transfers_total
    await bank.pass_days(10)
    assert bank.store.transfers_total == transfers
    await bank.move(leaves, WITHDRAW, 365_000)
    await bank.pass_days(1)
    assert [bank.savings(one).balance_minor for one in (stays, leaves)] == [365_000, 1_275]
    await bank.pass_days(3)
    assert bank.savings(stays).balance_minor == 365_000 + 1_530
    shown = await bank.servicer.GetSavingsTerms(GetSavingsTermsRequest(currency="KES"), Context())
    assert shown.interest_paid_until_ns == HOME.day_start_ns(MARCH_20 + 12)


async def monthly_savers(town, count=1):
    bank, savers = Bank(town), town.parties([AccountKind.CUSTOMER] * count, shillings=5_000)
    put_terms(town.node, document(posting=None))
    assert last_posting_day(bank.store, "KES", bank.today) == 0
    bank.go_to(MARCH_20)
    for saver in savers:
        await bank.manage(saver, "OPEN")
        await bank.move(saver, SAVE, 365_000)  # earns 150 cents a day, of which 15 % is withheld
    return bank, savers


@pytest.mark.parametrize("obstacle", [AccountFlag.FROZEN, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS])
async def test_a_missed_posting_follows_once_after_the_repair(town, obstacle):
    bank, (saver,) = await monthly_savers(town)
    of_bank = {"account_number": terms.system_account(bank.store, "KES", terms.BANK)}
    town.commands([Command(set_flags=of_bank | {"flags": obstacle})])
    await bank.pass_days(13)
    assert bank.savings(saver).balance_minor == 365_000
    town.commands([Command(set_flags=of_bank)])
    bank.change_leader()
    await bank.pass_days(3)
    assert bank.savings(saver).balance_minor == 365_000 + 14 * 150 * 85 // 100


def close(bank, account):
    if balance_minor := bank.town.balance(account):
        bank.town.fund([(account, -balance_minor)])
    closing = Command(request_id=b"c" * 16, change_flags={"account_number": account, "add": AccountFlag.CLOSED})
    bank.town.commands([closing, *closing_records(bank.store, [closing])])


@pytest.mark.parametrize("place", range(5))
async def test_closing_waits_for_the_accrued_interest(town, monkeypatch, place):
    monkeypatch.setattr(jobs, "PAGE_ACCOUNTS", 2)
    bank, savers = await monthly_savers(town, 5)
    await bank.pass_days(10)
    await bank.move(savers[place], WITHDRAW, 365_000)
    with pytest.raises(InvalidRequestError, match="still owed interest"):
        close(bank, savers[place].account)
    await bank.pass_days(1)
    assert (await bank.move(savers[place], WITHDRAW, 1_275)).status_name == "ok"
    close(bank, savers[place].account)


async def test_closing_the_savings_account_gives_the_interest_up(town):
    bank, (saver,) = await monthly_savers(town)
    await bank.pass_days(10)
    await bank.move(saver, WITHDRAW, 365_000)
    close(bank, bank.savings(saver).savings_account)
    close(bank, saver.account)
    await bank.pass_days(3)
    assert bank.system_minor(terms.BANK) == 0


@pytest.mark.parametrize(("rules", "posting"), [(NEWEST, "weekly"), (SAFEGUARDS, "monthly")])
def test_unknown_rule_and_older_nodes_are_refused_by_field(rules, posting):
    present = SimpleNamespace(store=SimpleNamespace(rules=rules))
    with pytest.raises(ValueError, match="interest_posting"):
        terms.describe_change(present, PutDocument(body=document(posting=posting)))


async def test_wallet_in_a_ledger_without_a_currency_can_be_closed(town):
    bank, wallet = Bank(town), town.node.account("msisdn", "254799000001", ledger=1)
    town.commands([opening(bank.store, wallet, AccountKind.SAVINGS, "Savings")])
    close(bank, wallet)
    assert is_closed(bank.store, wallet)
