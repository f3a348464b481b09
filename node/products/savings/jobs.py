"""The daily run: pays interest, withholds tax, and releases the locked savings whose last day has ended.

The run reads the balances and the savers' choices as they were at midnight, however late it is.

A currency's savings accounts are divided into pages in the order in which they were opened, so an account never changes
its page. One atomic group holds a page's transfers, its notices and its record, with the day, the accounts and each
one's carry. A new leader therefore skips exactly the pages that are done.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from itertools import count

import numpy as np
import numpy.typing as npt
from kibubu.savings.v1.savings_pb2 import SAVINGS_ACTION_RELEASE

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.records import TRANSFER, OutcomeFlag, Records, TransferFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.state import words_of
from node.ledger.statuses import Status, TransferCode
from node.payments.plan import derived_id
from node.products.savings.records import CHOICES, NOTICE, PAGE, Choices, DailyPage, SavingsNotice
from node.products.savings.rules import CARRY, ORDINARY, Day, Earnings, Mask, earnings, last_posting_day
from node.products.savings.terms import BANK, TAX, TERMS, SavingsTerms, system_account
from node.service import sources
from node.service.accounts.status import SHUT
from node.service.accounts.sub_accounts import SubAccounts
from node.service.daily_run import DailyRun
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction, submit_each
from node.service.rpc.admission import Admission
from node.service.rpc.errors import NotAppliedError
from node.storage.batch_codec import open_batch
from node.storage.books.closings import postings_of
from node.storage.books.ledger_store import LedgerStore

_NOT_APPLIED = 0xFFFF | int(OutcomeFlag.DUPLICATE) << 16  # the bits of an outcome that mean refused or duplicate
_STEP_BYTES = 1 << 20
_log = logging.getLogger("kibubu.service")
JOB = "savings"
PAGE_ACCOUNTS = 500  # The stored pages depend on this number, so it can never change.
# After each page the run rests this many times as long as the page took, which leaves the node to ordinary payments.
REST_FACTOR, REST_MAX_S = 4, 0.08
REFUSALS_MAX = 8  # Each refused account repeats its page. After this many, the later accounts' interest is put off.
_CODES = (TransferCode.INTEREST, TransferCode.WITHHOLDING_TAX, TransferCode.SAVINGS_RELEASED)


class DayEnd:
    """Undoes the money that has moved since a midnight, by following the log.

    The run's own postings for earlier days stay. They would have been made before this midnight without
    downtime, so downtime changes nobody's interest.
    """

    def __init__(self, store: LedgerStore, midnight_ns: int, day: int) -> None:
        self._day, self._midnight_ns = day, midnight_ns
        self._store, self._read_to = store, store.position_at(midnight_ns) - 1
        self._gained_minor = np.zeros(store.accounts_total + 1, np.int64)  # by account

    async def read(self, accounts: Int64s) -> tuple[Int64s, Int64s]:
        """Return the accounts' present rows, and their balances at the midnight."""
        store, numbers = self._store, accounts.tolist()
        while True:
            position, rows = store.applied_position, store.applied_table(numbers)
            if position == store.applied_position:
                break
            await asyncio.sleep(0)
        while store.stored_from(self._read_to + 1) <= position:
            self._follow(position)
            await asyncio.sleep(0)
        return rows, rows[:, Column.CREDITS_POSTED] - rows[:, Column.DEBITS_POSTED] - self._gained_minor[accounts]

    def choices(self, wallets: Int64s) -> dict[int, Choices]:
        """Return the choices that were in force just before the midnight, for the wallets that had made any."""
        found = {}
        for wallet in wallets.tolist():
            then = CHOICES.newest(self._store, wallet)
            while then is not None and then.timestamp_ns >= self._midnight_ns:
                then = CHOICES.at(self._store, wallet, then.version - 1) if then.version > 1 else None
            if then is not None:
                found[wallet] = then.value
        return found

    def _follow(self, last: int) -> None:
        for batch in self._store.export(self._store.stored_from(self._read_to + 1), last, _STEP_BYTES):
            if len(batch.outcomes):
                self._add(*postings_of(batch, self._store.first_seen)[:, :3].T)
                transfers = open_batch(batch).entry.transfers
                # A customer's own move has the same code as a release, but no day as its reference.
                own = np.isin(transfers["code"], _CODES) & (transfers["reference"] != 0)
                own &= (transfers["reference"] < self._day) & (batch.outcomes[:, 0] & _NOT_APPLIED == 0)
                self._add(*(transfers[name][own] for name in ("credit_account", "debit_account", "amount_minor")))
            self._read_to = batch.position  # Last, so that no later page skips an entry that could not be read.

    def _add(self, debited: Int64s, credited: Int64s, amounts_minor: Int64s) -> None:
        for accounts, sign in (debited, -1), (credited, 1):
            is_known = accounts < len(self._gained_minor)
            np.add.at(self._gained_minor, accounts[is_known].astype(np.int64), sign * amounts_minor[is_known])


class PageAccountsDifferError(Exception):
    """A stored page holds the interest of other accounts than those that now belong to it."""


def daily_run(view: LedgerView, admission: Admission) -> DailyRun:
    async def work(currency: str, day: int) -> None:
        midnight_ns, term = CURRENCIES[currency].clock.day_start_ns(day + 1), admission.ready_term
        if (terms := view.cached(TERMS).in_force(currency, midnight_ns - 1)) is not None:
            await _OneDay(view, admission, term, terms, day).run(midnight_ns, run)

    run = DailyRun(JOB, view, admission, lambda: view.cached(TERMS).currencies, work)
    return run


class _OneDay:
    def __init__(self, view: LedgerView, admission: Admission, raft_term: int, terms: SavingsTerms, day: int) -> None:
        self._store, self._admission, self._raft_term, self._terms = view.store, admission, raft_term, terms
        self._time_ns, self._is_posting_day = view.time_ns, last_posting_day(view.store, terms.currency, day) == day
        self._day, self._ledger, self._index = day, CURRENCIES[terms.currency].number, view.cached(SubAccounts)
        self._bank, self._tax = (system_account(view.store, terms.currency, name) for name in (BANK, TAX))

    async def run(self, midnight_ns: int, run: DailyRun) -> None:
        kinds, last = (AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS), self._store.accounts_total
        accounts = await asyncio.to_thread(
            lambda: np.sort(np.concatenate([self._index.all_of(kind, self._ledger) for kind in kinds]))
        )
        accounts = accounts[: accounts.searchsorted(last, "right")]  # The scan may have seen only some newer ones.
        day_end = DayEnd(self._store, midnight_ns, self._day)
        rest_s = 0.0
        for number, first in enumerate(range(0, len(accounts), PAGE_ACCOUNTS)):
            await asyncio.sleep(rest_s)
            run.job.require_running()
            started_at, key = sources.monotonic(), f"{self._terms.currency}/{number}"
            try:
                if key not in run.set_aside:
                    await self._page(key, accounts[first:][:PAGE_ACCOUNTS], day_end)
            except Exception as error:
                run.job.set_aside(f"page {key}", error)
                run.set_aside.add(key)
            rest_s = min((sources.monotonic() - started_at) * REST_FACTOR, REST_MAX_S)

    async def _page(self, key: str, accounts: Int64s, day_end: DayEnd) -> None:
        """Pay a page. If the ledger refuses an account, carry its interest forward and pay the others."""
        is_refused, owners = np.zeros(len(accounts), bool), self._index.owners_of(accounts)
        for attempt in count(1):
            transaction = Transaction(self._store, self._time_ns(), PAGE.author)
            if (stored := transaction.read_or_empty(PAGE, key)).day >= self._day:
                break
            named = stored.accounts
            if len(stored.carry) > len(accounts) or not np.array_equal(named, accounts[: len(named)]):
                raise PageAccountsDifferError
            before = np.concatenate([stored.carry, np.zeros(len(accounts) - len(stored.carry), CARRY)])
            rows, balances_minor = await day_end.read(accounts)
            # An emptied account does not wait for the month's end, because its owner may want to close the wallet.
            is_due = self._is_posting_day | (balances_minor == 0) | np.isin(accounts, stored.overdue)
            is_due &= rows[:, Column.KIND] == AccountKind.SAVINGS
            day, release_to = self._state(rows, owners, balances_minor, day_end.choices(owners), is_due)
            # What a reversal or a court has reserved or taken is not released.
            free_minor = rows[:, Column.CREDITS_POSTED] - rows[:, Column.DEBITS_POSTED] - rows[:, Column.DEBITS_PENDING]
            due = partial(self._due, day, before, release_to, np.minimum(balances_minor, free_minor))
            is_held = (free_minor == 0) & (rows[:, Column.DEBITS_PENDING] > 0)  # Only its interest is released.
            earned, released_minor = due(is_refused)
            transfers, places = self._transfers(accounts, earned, release_to, released_minor)
            if self._store.rules >= ATOMIC_GROUPS:
                transaction.transfers = self._with_unused_ids(transfers).tobytes()
                after = DailyPage(self._day, earned.carry, accounts, accounts[is_due & (~day.is_paid | is_refused)])
                self._write(transaction, key, after, owners, released_minor * ~is_held)
                (is_paid,), applied = await submit_each(self._admission, [transaction], term=self._raft_term)
                is_cause = ~np.isin(applied.replies["status"], (Status.OK, Status.LINKED_CHAIN_FAILED))
                if not is_paid and not is_cause.any():
                    raise NotAppliedError("the ledger refused a record of a savings page")  # The next poll retries.
                if attempt >= REFUSALS_MAX:  # The bank's account may be empty, which must not hold back other releases.
                    is_cause |= np.logical_or.accumulate(is_cause) & (transfers["debit_account"] == self._bank)
                is_refused[places[is_cause]] = True
                continue
            # While a node of release 0.3.0 remains, a second entry must correct the page and add the notices.
            page = PAGE.put(key, DailyPage(self._day, earned.carry))
            applied = await self._admission.submit(commands=[page], transfers=transfers.tobytes(), term=self._raft_term)
            is_refused[places[applied.replies["status"] != 0]] = True
            earned, released_minor = due(is_refused)
            transaction = Transaction(self._store, self._time_ns(), PAGE.author)
            self._write(transaction, key, DailyPage(self._day, earned.carry), owners, released_minor)
            if transaction.savepoint():
                await submit_each(self._admission, [transaction], term=self._raft_term)
        if refused := np.count_nonzero(is_refused):
            _log.warning("the interest of %d savings accounts is carried forward after a refusal", refused)

    def _due(
        self, day: Day, before: Records, release_to: Int64s, free_minor: Int64s, is_refused: Mask
    ) -> tuple[Earnings, Int64s]:
        """Return the day's earnings, and the amount that each lock releases."""
        earned = earnings(self._terms, day._replace(is_paid=day.is_paid & ~is_refused), before)
        return earned, (free_minor + earned.interest_minor - earned.tax_minor) * ((release_to > 0) & ~is_refused)

    def _write(
        self, transaction: Transaction, key: str, page: DailyPage, owners: Int64s, released_minor: Int64s
    ) -> None:
        transaction.put_if_changed(PAGE, key, page)
        for at in np.flatnonzero(released_minor > 0).tolist():
            notice = SavingsNotice(SAVINGS_ACTION_RELEASE, released_minor.item(at))
            transaction.overwrite(NOTICE, owners.item(at), notice)

    def _state(
        self, rows: Int64s, owners: Int64s, balances_minor: Int64s, choices: dict[int, Choices], is_due: Mask
    ) -> tuple[Day, Int64s]:
        """Return the accounts' state, and for each lock that ends the savings account to which it is released."""
        columns, count = self._store.columns, len(rows)
        is_locked = rows[:, Column.KIND] == AccountKind.LOCKED_SAVINGS
        earns = columns[owners, Column.FLAGS] & int(AccountFlag.CLOSED) == 0
        rates_bps, is_early, release_to = np.full(count, ORDINARY), np.zeros(count, bool), np.zeros(count, np.int64)
        for at, owner in enumerate(owners.tolist()):
            if (chosen := choices.get(owner)) is None:
                continue
            earns[at] &= not chosen.declines_interest
            if is_locked[at] and (lock := chosen.lock) is not None:
                rates_bps[at], is_early[at] = lock.rate_bps, lock.is_early
                if lock.last_day < self._day and rows[at, Column.DEBITS_PENDING]:
                    rates_bps[at] = ORDINARY
                savings = self._index.of(owner, AccountKind.SAVINGS)
                release_to[at] = savings if lock.last_day <= self._day and self._is_open(savings) else 0
        can_move = (rows[:, Column.FLAGS] & SHUT == 0) & (self._is_open(self._bank) and self._is_open(self._tax))
        is_paid = can_move & np.where(is_locked, release_to > 0, is_due)
        return Day(balances_minor, rates_bps, earns, is_paid, is_early), release_to * is_paid

    def _is_open(self, account: int) -> bool:
        return account > 0 and not self._store.columns.item(account, Column.FLAGS) & SHUT

    def _transfers(
        self, accounts: Int64s, earned: Earnings, release_to: Int64s, released_minor: Int64s
    ) -> tuple[Records, Int64s]:
        """Return a linked chain for each account, and for each transfer the place of its account in the page."""
        amounts_minor = np.stack([earned.interest_minor, earned.tax_minor, released_minor], axis=1)
        places, legs = np.nonzero(amounts_minor > 0)
        own, transfers = accounts[places], np.zeros(len(places), TRANSFER)
        transfers["debit_account"] = np.where(legs == 0, self._bank, own)
        transfers["credit_account"] = np.choose(legs, [own, self._tax, release_to[places]])
        transfers["amount_minor"], transfers["code"] = amounts_minor[places, legs], np.array(_CODES)[legs]
        transfers["id_hi"], transfers["id_lo"] = self._periods(transfers, 0), own
        transfers["ledger"], transfers["reference"] = self._ledger, self._day
        transfers["flags"][:-1] = np.where(places[:-1] == places[1:], int(TransferFlag.LINKED), 0)
        return transfers, places

    def _periods(self, transfers: Records, attempt: int) -> npt.NDArray[np.uint64]:
        """Return the high word of each transfer's ID. The low word is the account."""
        periods = np.zeros(len(transfers), np.uint64)
        for code in _CODES:
            periods[transfers["code"] == code] = derived_id(self._day, "savings", attempt << 16 | code) >> 64
        return periods

    def _with_unused_ids(self, transfers: Records) -> Records:
        """Skip the IDs of refused attempts. The page's version, not these IDs, ensures that a day is paid once."""
        attempts = count(1)
        while self._store.references(words_of(transfers)[:, :2]).any():
            transfers["id_hi"] = self._periods(transfers, next(attempts))
        return transfers
