"""The leader's job that reminds debtors of their due date, and of arrears."""

from __future__ import annotations

import asyncio

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.products.overdraft.collecting import has_charged_yesterday
from node.products.overdraft.customers import overdraft_of
from node.products.overdraft.debts import each_owed_minor
from node.products.overdraft.notices import REMINDER, Reminder
from node.products.overdraft.terms import TERMS
from node.service.accounts.blocks import SHUT
from node.service.accounts.sub_accounts import SubAccounts
from node.service.daily_run import DailyRun
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission

JOB, HOUR = "overdraft-reminders", 9
DAYS = (-3, 0, 1, 7, 30)  # counted from the due date
ACCOUNTS_IN_STEP_MAX = 256


class Reminders:
    """Sends each reminder of a debt once. After downtime, it sends only the latest of those that were missed."""

    def __init__(self, view: LedgerView, admission: Admission) -> None:
        self._view, self._store, self._admission = view, view.store, admission
        self._daily = DailyRun(JOB, view, admission, self._currencies, self._remind, hour=HOUR)
        self.look = self._daily.look

    def _currencies(self) -> set[str]:
        """Return those whose fees are up to date, and none while the feed of a 0.3.0 node would omit the reminders."""
        offered = self._view.cached(TERMS).currencies if self._store.rules >= ATOMIC_GROUPS else ()
        return {one for one in offered if has_charged_yesterday(self._store, one, self._view.time_ns())}

    async def _remind(self, currency: str, day: int) -> None:
        if day < self._daily.newest_day(currency):
            return
        index, ledger, after_wallet = self._view.cached(SubAccounts), CURRENCIES[currency].number, 0
        job, term = self._daily.job, self._admission.ready_term
        while True:
            job.require_running()
            accounts, after_wallet = index.page(AccountKind.DEBT, ledger, after_wallet, ACCOUNTS_IN_STEP_MAX)
            transaction = Transaction(self._store, self._view.time_ns(), REMINDER.author)
            for wallet in index.owners_of(accounts[each_owed_minor(self._store, accounts) > 0]).tolist():
                job.attempt(f"wallet {wallet}", self._add_reminder, transaction, wallet)
                await asyncio.sleep(0)  # Payments must not wait for a page of histories.
            if commands := transaction.commands():
                await self._admission.submit(commands=commands, wait_s=None, term=term)
            if not after_wallet:
                return
            await asyncio.sleep(0)

    def _add_reminder(self, transaction: Transaction, wallet: int) -> None:
        own = overdraft_of(self._view, wallet, transaction.now_ns)
        clock, debt = clock_of(own.currency), own.debt
        days = clock.day_number(transaction.now_ns) - clock.day_number(own.due_ns - 1)
        if not debt.entries or days < DAYS[0]:
            return
        day, last = max(one for one in DAYS if one <= days), REMINDER.read_or_empty(self._store, wallet)
        if (last.due_ns, last.day) != (own.due_ns, day):
            reminder = Reminder(
                lender=debt.lender or own.lender, due_ns=own.due_ns, day=day, owed_minor=debt.owed_minor,
                fees_minor=debt.fees_minor, cannot_deposit=bool(self._store.columns.item(wallet, Column.FLAGS) & SHUT),
            )  # fmt: skip
            transaction.put_if_changed(REMINDER, wallet, reminder)
