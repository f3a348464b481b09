"""The daily run loses no interest when the ledger refuses an account, or when the leader changes."""

import pytest

from node.consensus.contract import ProposalOutcome, ProposalStatus
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.entry import decode_entry
from node.products.savings import jobs, terms
from node.products.savings.orders import SAVE
from tests.service.products.savings.bank import Bank
from tests.service.products.savings.test_savings import DAY_MINOR, SAVED_MINOR


async def bank_with_savers(town):
    bank, savers = Bank(town), town.parties([AccountKind.CUSTOMER] * 5, shillings=10_000)
    for one in savers:
        await bank.manage(one, "OPEN")
        await bank.move(one, SAVE, SAVED_MINOR)
    return bank, savers


@pytest.mark.parametrize(("rules", "loses_leadership"), [(5, True), (5, False), (4, False)])
async def test_account_that_is_frozen_during_the_run_gets_its_interest_later(town, rules, loses_leadership):
    bank, savers = await bank_with_savers(town)
    node, propose, frozen = town.node, town.node.propose, bank.savings(savers[2]).savings_account
    town.document("rules", "rules", b"%d" % rules)

    def freeze_first(data, callback):
        if len(decode_entry(data).transfers):
            node.propose = propose
            town.set_flags(frozen, AccountFlag.FROZEN)
            if loses_leadership:
                return propose(data, lambda _: callback(ProposalOutcome(ProposalStatus.UNKNOWN)))
        return propose(data, callback)

    node.propose = freeze_first
    await bank.pass_days(1)
    bank.change_leader()
    await bank.pass_days(0)
    assert bank.system_minor(terms.BANK) == -4 * DAY_MINOR
    town.set_flags(frozen)
    await bank.pass_days(1)
    assert bank.system_minor(terms.BANK) == -10 * DAY_MINOR


async def test_bank_account_that_runs_out_pays_the_first_savers_and_owes_the_others(town, monkeypatch):
    monkeypatch.setattr(jobs, "REFUSALS_MAX", 2)
    bank, _ = await bank_with_savers(town)
    account, before = terms.system_account(bank.store, "KES", terms.BANK), bank.store.transfers_total
    town.fund([(account, 2 * DAY_MINOR)])
    town.set_flags(account)  # It may no longer go below zero.
    await bank.pass_days(1)
    assert (bank.system_minor(terms.BANK), bank.store.transfers_total - before) == (0, 1 + 2 * (5 + 4 + 2))
    town.fund([(account, 8 * DAY_MINOR)])
    await bank.pass_days(1)
    assert bank.system_minor(terms.BANK) == 0


async def test_page_whose_record_is_refused_pays_nothing_until_a_later_poll(town, monkeypatch):
    bank, _ = await bank_with_savers(town)
    with monkeypatch.context() as malformed:
        malformed.setattr(jobs.PAGE, "author", "")
        await bank.pass_days(1)
    assert bank.system_minor(terms.BANK) == 0
    await bank.pass_days(0)
    assert bank.system_minor(terms.BANK) == -5 * DAY_MINOR
