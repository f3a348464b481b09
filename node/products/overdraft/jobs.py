"""The leader's jobs that charge daily fees, repay debts from debtors' wallets, and remind debtors.

The collection job compares balances instead of following payments, so it finds money however it arrived: by a payment,
a cancelled reservation or a raw transfer. One task does both kinds of work in turn, so no fee is charged on a debt that
a concurrent repayment ends.

The lender's funds are exported as a metric, so that an alert can fire before draws are refused.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator

import numpy as np
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from prometheus_client.core import GaugeMetricFamily, Metric

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.records import BATCH_TRANSFERS_MAX
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from node.ledger.tiers import NS
from node.payments.kinds import KindTerms, Signer, new_kind
from node.payments.limits import available_minor
from node.payments.plan import Leg, content_hash, derived_id, pack_chain
from node.products.overdraft.notices import REMINDER, OverdraftNotice, Reminder, notice_command
from node.products.overdraft.records import Debt, each_owed_minor, overdraft_of, read_debt
from node.products.overdraft.terms import CONTROL, TERMS, TermsVersions, lender_of, terms_now
from node.service.accounts.status import SHUT
from node.service.accounts.sub_accounts import SubAccounts, owner_of
from node.service.daily_run import LAST_DAY, DailyRun
from node.service.payments.order import Order, Posting
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.stages.validation import dry_run
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.storage.archive.catalog import ArchiveError
from node.storage.books.ledger_store import LedgerStore

_log = logging.getLogger("kibubu.service")
COLLECTION_JOB, POLL_S = "overdraft", 0.5
ACCOUNTS_IN_POLL_MAX = 50_000  # of each currency
DEBTS_IN_STEP_MAX = 64
ENTRIES_IN_TURN_MAX = 256  # Reading histories keeps the event loop from payments.
RETRY_S = 60  # for a debt that could not be repaid although its wallet has money

# `only_in_batch` keeps it out of MakePayment. Only this job builds its orders.
REPAYMENT = KindTerms(
    new_kind("OVERDRAFT_REPAYMENT", 26), "", signer=Signer.NOBODY, code=TransferCode.OVERDRAFT_REPAYMENT,
    is_priced=False, only_in_batch=True,
)  # fmt: skip
REMINDER_JOB, REMINDER_HOUR = "overdraft-reminders", 9
REMINDER_DAYS = (-3, 0, 1, 7, 30)  # counted from the due date
ACCOUNTS_IN_STEP_MAX = 256


def has_charged_yesterday(store: LedgerStore, currency: str, now_ns: int) -> bool:
    charged_to = LAST_DAY.read(store, f"{COLLECTION_JOB}/{currency}")
    return charged_to is None or charged_to >= clock_of(currency).day_number(now_ns) - 1


class Collector:
    def __init__(self, view: LedgerView, admission: Admission, pipeline: PaymentPipeline) -> None:
        self._view, self._store, self._admission, self._pipeline = view, view.store, admission, pipeline
        self._timeline, self._index = view.cached(TERMS), view.cached(SubAccounts)
        self._daily = DailyRun(COLLECTION_JOB, view, admission, lambda: self._timeline.currencies, self._charge_day)
        self._after_wallet: dict[str, int] = {}  # by currency: where this round continues
        self._waiting, self._retry_ns = set[int](), 0  # the debt accounts that are left alone until that time

    async def poll(self) -> None:
        await self._daily.poll()
        for currency in self._timeline.currencies if self._admission.ready_term else ():
            try:
                await self._collect(currency)
            except (ServiceError, ArchiveError) as error:
                _log.warning("overdraft repayments will be tried again: %s", type(error).__name__)

    async def _debts(self, currency: str, accounts: list[int]) -> AsyncIterator[tuple[int, Debt, int]]:
        """Yield each account with its debt and its lender, unless that lender is frozen or closed."""
        store, clock, entries = self._store, clock_of(currency), 0
        self._daily.job.require_running()
        for account in accounts:
            debt = self._daily.job.attempt(f"debt account {account}", read_debt, store, account, clock)
            if debt is None or not debt.entries:
                continue
            lender = debt.lender or lender_of(store, terms_now(self._view, currency))
            if 0 < lender <= store.accounts_total and not store.columns.item(lender, Column.FLAGS) & SHUT:
                yield account, debt, lender
            if (entries := entries + len(debt.entries)) >= ENTRIES_IN_TURN_MAX:
                entries = 0
                await asyncio.sleep(0)

    async def _charge_day(self, currency: str, day: int) -> None:
        term, after_wallet = self._admission.ready_term, 0
        while True:
            owing, after_wallet = _owing_page(self._view, currency, after_wallet, ACCOUNTS_IN_POLL_MAX)
            for accounts in _steps(owing):
                await self._charge(currency, accounts, day - 1, day, term)
            if not after_wallet:
                return
            await asyncio.sleep(0)

    async def _charge(self, currency: str, accounts: list[int], after_day: int, last_day: int, term: int) -> None:
        """Post each fee as a chain of its own, so that a refused one stops no other."""
        ledger, versions = CURRENCIES[currency].number, self._view.cached(TermsVersions)
        control = self._view.parties.system(ledger, CONTROL)
        chains = [
            pack_chain(
                derived_id(account, "overdraft fee", fee.reference),
                [Leg(control, account, fee.amount_minor, TransferCode.DEBT_FEE, ledger, reference=fee.reference)],
            )
            async for account, debt, _ in self._debts(currency, accounts)
            for fee in debt.fees_due(after_day, last_day, debt.agreed(versions, currency).terms)
        ]
        for first in range(0, len(chains), BATCH_TRANSFERS_MAX):
            packed = b"".join(chains[first : first + BATCH_TRANSFERS_MAX])
            applied = await self._admission.submit(transfers=packed, wait_s=None, term=term)
            if refused := np.count_nonzero(applied.replies["status"]):
                _log.warning("the ledger refused %d daily overdraft fees, which are not charged", refused)
        await asyncio.sleep(0)

    async def _collect(self, currency: str) -> None:
        after_wallet, term = self._after_wallet.get(currency, 0), self._admission.ready_term
        owing, self._after_wallet[currency] = _owing_page(self._view, currency, after_wallet, ACCOUNTS_IN_POLL_MAX)
        wallets, columns = self._index.owners_of(owing), self._store.columns
        # Posted amounts are in memory, so only the few debtors with a balance need their rows read.
        balances_minor = columns[wallets, Column.CREDITS_POSTED] - columns[wallets, Column.DEBITS_POSTED]
        if not (balances_minor > 0).any():
            return
        owing, rows = owing[balances_minor > 0], columns[wallets[balances_minor > 0]]
        has_money = balances_minor[balances_minor > 0] > rows[:, Column.DEBITS_PENDING]
        if self._view.time_ns() >= self._retry_ns:
            self._waiting, self._retry_ns = set(), self._view.time_ns() + RETRY_S * NS
        may_repay = has_money & (rows[:, Column.FLAGS] & SHUT == 0) & ~np.isin(owing, [*self._waiting])
        for accounts in _steps(owing[may_repay]):
            # A repayment can end a debt, so the fees of the days that the daily run has not reached come first.
            done_day = self._daily.last_day(currency)
            yesterday = clock_of(currency).day_number(self._view.time_ns()) - 1
            if done_day is not None and done_day < yesterday:
                await self._admission.submit(term=term)  # All entries of those days are applied before this one.
                await self._charge(currency, accounts, done_day, yesterday, term)
            orders = [
                order
                async for account, debt, lender in self._debts(currency, accounts)
                if (order := self._repayment(currency, account, debt, lender)) is not None
            ]
            repaying = {order.payer_account for order in orders}
            self._waiting.update(one for one in accounts if owner_of(self._store, one) not in repaying)
            # A refusal would be logged in every round.
            valid = [one.order for one in dry_run(self._view, orders, self._view.time_ns()) if not one.refusal]
            await (self._pipeline.decide_all([(order, "") for order in valid]) if valid else asyncio.sleep(0))

    def _repayment(self, currency: str, account: int, debt: Debt, lender: int) -> Order | None:
        """Return the order that repays as much as the wallet holds. The ledger refuses to repay more than is owed."""
        store, ledger, wallet = self._store, CURRENCIES[currency].number, owner_of(self._store, account)
        amount_minor = min(debt.owed_minor, self._view.history.available_minor(wallet))
        today = clock_of(currency).day_number(self._view.time_ns())
        if amount_minor <= 0 or (debt.is_full and amount_minor < debt.owed_minor and debt.was_repaid_on(today)):
            return None
        control = self._view.parties.system(ledger, CONTROL)
        if (store.columns.item(account, Column.FLAGS) | store.columns.item(control, Column.FLAGS)) & SHUT:
            return None
        payment_id = derived_id(account, "overdraft repayment", store.applied_position)
        legs = [
            Leg(wallet, lender, amount_minor, REPAYMENT.code, ledger),
            Leg(account, control, amount_minor, TransferCode.DEBT, ledger),
        ]
        notice = notice_command(payment_id, OverdraftNotice(change=pb.CHANGE_REPAID, lender=lender))
        return Order(
            payment_id=payment_id, terms=REPAYMENT, ledger=ledger, signer_account=wallet, payer_account=wallet,
            content_hash=content_hash(REPAYMENT.kind, str(wallet), str(lender), amount_minor, currency, ""),
            payee_account=lender, amount_minor=amount_minor, posting=Posting(legs=legs, command=notice),
        )  # fmt: skip


def _owing_page(view: LedgerView, currency: str, after_wallet: int, size: int) -> tuple[Int64s, int]:
    """Return the debt accounts of one page that owe something, and where the next page starts, or 0."""
    accounts, after = view.cached(SubAccounts).page(AccountKind.DEBT, CURRENCIES[currency].number, after_wallet, size)
    return accounts[each_owed_minor(view.store, accounts) > 0], after


def _steps(accounts: Int64s) -> Iterator[list[int]]:
    return (accounts[at : at + DEBTS_IN_STEP_MAX].tolist() for at in range(0, len(accounts), DEBTS_IN_STEP_MAX))


class Reminders:
    """Sends each reminder of a debt once. After downtime, it sends only the latest of those that were missed."""

    def __init__(self, view: LedgerView, admission: Admission) -> None:
        self._view, self._store, self._admission = view, view.store, admission
        self._daily = DailyRun(REMINDER_JOB, view, admission, self._currencies, self._remind, hour=REMINDER_HOUR)
        self.poll = self._daily.poll

    def _currencies(self) -> set[str]:
        """Return those whose fees are up to date, and none while the feed of a 0.3.0 node would omit the reminders."""
        offered = self._view.cached(TERMS).currencies if self._store.rules >= ATOMIC_GROUPS else ()
        return {one for one in offered if has_charged_yesterday(self._store, one, self._view.time_ns())}

    async def _remind(self, currency: str, day: int) -> None:
        if day < self._daily.newest_day(currency):
            return
        job, term, after_wallet = self._daily.job, self._admission.ready_term, 0
        while True:
            job.require_running()
            owing, after_wallet = _owing_page(self._view, currency, after_wallet, ACCOUNTS_IN_STEP_MAX)
            transaction = Transaction(self._store, self._view.time_ns(), REMINDER.author)
            for wallet in self._view.cached(SubAccounts).owners_of(owing).tolist():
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
        if not debt.first or days < REMINDER_DAYS[0]:
            return
        day, last = max(one for one in REMINDER_DAYS if one <= days), REMINDER.read_or_empty(self._store, wallet)
        if (last.due_ns, last.day) != (own.due_ns, day):
            reminder = Reminder(
                lender=debt.lender or own.lender, due_ns=own.due_ns, day=day, owed_minor=debt.owed_minor,
                fees_minor=debt.fees_minor, cannot_deposit=bool(self._store.columns.item(wallet, Column.FLAGS) & SHUT),
            )  # fmt: skip
            transaction.put_if_changed(REMINDER, wallet, reminder)


class LenderFunds:
    def __init__(self, view: LedgerView) -> None:
        self._store, self._time_ns, self._timeline = view.store, view.time_ns, TERMS(view.store)

    def collect(self) -> Iterator[Metric]:
        funds = GaugeMetricFamily(
            "kibubu_overdraft_funds_minor", "What the lender can still lend; 0 while it is frozen", labels=["currency"]
        )
        limit = GaugeMetricFamily(
            "kibubu_overdraft_limit_max_minor", "The highest overdraft limit that the terms allow", labels=["currency"]
        )
        for currency in sorted(self._timeline.currencies):
            if (terms := self._timeline.in_force(currency, self._time_ns())) is not None:
                row = self._store.applied_table([lender := lender_of(self._store, terms)])[0].tolist()
                funds.add_metric([currency], 0 if not lender or row[Column.FLAGS] & SHUT else available_minor(row))
                limit.add_metric([currency], terms.limit_max_minor)
        yield from (funds, limit)
