"""The ledger that a search plays on. Many sequences are played at once, each by people of its own, since a leader that
has many payments at once needs a fraction of the time for each. They share one clock, which goes on when all wait."""

from __future__ import annotations

import asyncio
import heapq
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np

from node.ledger.columns import AccountKind, Column
from node.ledger.entry import encode_entry
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision
from node.outputs.feed.events import FeedReader
from node.products.standing_orders.jobs import OrderRun
from node.service.accounts.sub_accounts import SubAccounts
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import EntryResult
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.every_kind.by_key import KeyHolders
from tests.service.one_node import PIN, START_NS
from tests.service.products.standing_orders.customer import KEY, SETTINGS
from tests.service.town import KES, MINOR, UGX, Party, Town
from tests.swindler.acts import ABROAD, AGENTS, BUSINESS, CUSTOMERS, SHOP
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

IN_MEMORY = Path("/dev/shm")
TIER, PAYMENT_MAX, DAY, WEEK, MONTH, BALANCE_MAX = 1, 200_000, 300_000, 450_000, 590_000, 800_000  # shillings
_TIERS = f"""[[tier]]
number = {TIER}
name = "Customer"
currency = "KES"
utc_offset_minutes = 180
payment_maximum = {PAYMENT_MAX}
day = {DAY}
week = {WEEK}
month = {MONTH}
balance_maximum = {BALANCE_MAX}
"""
HAS = {  # in the beginning, in shillings
    **dict.fromkeys(CUSTOMERS, 600_000), **dict.fromkeys(AGENTS, 1_000_000), SHOP: 300_000, BUSINESS: 300_000,
    ABROAD: 5_000_000,
}  # fmt: skip
_KINDS = {SHOP: AccountKind.TILL, BUSINESS: AccountKind.PAYBILL} | dict.fromkeys(AGENTS, AccountKind.AGENT)
_BALANCE = re.compile(r"(?:New Kibubu balance is|Balance) \D*([0-9,]+(?:\.[0-9]+)?)")
_WORDS, _STYLE = load_sentences(), Style()
_SUMS = [Column.CREDITS_POSTED, Column.DEBITS_POSTED, Column.DEBITS_PENDING]
SECOND_NS = 1_000_000_000
GROWS_OLD_NS = 65 * 366 * 24 * 3_600 * SECOND_NS
EIGHT = timedelta(hours=5)  # in Nairobi
Cast = dict[str, Party]


FOR_DEPOSITS = "[[50, 10000, 0], [10001, 50000, 4], [50001, 250000, 20]]"
"""What agents are paid for deposits of several days, or of several agents, may be more than the one withdrawal costs
that takes all of it out. With the published commissions it is: an operator's choice, which would be found each time."""


def _prices(folder: Path) -> Path:
    """The sample's but for deposits."""
    sample = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text()
    prices, table = folder.with_suffix(".toml"), f"[commission.cash_in]\nbands = {FOR_DEPOSITS}\n\n"
    prices.write_text(re.sub(r"\[commission\.cash_in\].*?(?=\[commission)", table, sample, flags=re.DOTALL))
    return prices


class Country(Town):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, _prices(folder))
        self.document("tiers", "tiers", _TIERS.encode())
        self.document("standing_orders", KEY, SETTINGS)
        self.node.put_rate("UGX/KES", "0.0357")  # a little less than the way there
        self.trusting, self.checking = self.leader(fraud=None), self.leader()  # a check takes as long as a payment
        self.check.decision = FraudDecision.HOLD
        self.payments = 0
        self.key_holders = KeyHolders(self, self.trusting)
        self._order_run, self._is_running = OrderRun(self.key_holders.business.parts), asyncio.Lock()
        self._feed = FeedReader(self.node.store, self.trusting.view)
        self._casts: list[Cast] = []  # the same people again and again, as rich as before
        self._bearers: dict[str, str] = {}
        self._awake, self._sleepers = 0, list[tuple[int, int, asyncio.Future[None]]]()
        self._turns = count()
        self._watched = np.zeros(0, np.int64)  # accounts
        self._were: dict[int, Any] = {}  # position -> what they had
        self._write = self.node.write
        self.node.write = self._noting  # type: ignore[method-assign]

    @property
    def is_old(self) -> bool:
        """Each sequence takes a month or more, and the index of repeats counts seconds until the year 2106."""
        return self.now_ns > START_NS + GROWS_OLD_NS

    # --- people -----------------------------------------------------------------------------------------------------

    def casts(self, number: int) -> list[Cast]:
        """On the first Monday of a month, at eight: limits begin anew, and whoever plays it again has the same days."""
        while len(self._casts) < number:
            self._casts.append(self._new_cast())
        self._set_clock(_first_monday(self.now_ns))
        casts = self._casts[:number]
        self._make_good([(party, HAS[name]) for cast in casts for name, party in cast.items()])
        self._empty_savings()
        for cast in casts:
            self.charge(cast[BUSINESS], "shared")
        self._awake = number
        return casts

    def _make_good(self, parties: list[tuple[Party, int]]) -> None:
        """Everybody has that many shillings and is neither frozen nor locked."""
        rows = self.node.store.columns[[party.account for party, _ in parties]]
        for at in np.flatnonzero((rows[:, Column.FLAGS] != 1) | (rows[:, Column.PIN_TRIES] != 0)).tolist():
            self.set_flags(parties[at][0].account)
            self.node.set_pin(parties[at][0].account, PIN)
        has = (rows[:, Column.CREDITS_POSTED] - rows[:, Column.DEBITS_POSTED]).tolist()
        for ledger, minor in MINOR.items():
            missing = [
                (party.account, shillings * minor - has_minor)
                for (party, shillings), has_minor in zip(parties, has, strict=True)
                if party.ledger == ledger and has_minor != shillings * minor
            ]
            if missing:
                self.fund(missing, ledger)

    def _empty_savings(self) -> None:
        """A withdrawal of what an earlier sequence saved would look like a gain."""
        accounts = self.trusting.view.cached(SubAccounts).all_of(AccountKind.SAVINGS, KES).tolist()
        if saved := [(account, -minor) for account in accounts if (minor := self.balance(account))]:
            self.fund(saved, KES)

    def _new_cast(self) -> Cast:
        people = dict(zip(CUSTOMERS, self.parties([AccountKind.CUSTOMER] * len(CUSTOMERS), tier=TIER), strict=True))
        people |= zip(_KINDS, self.parties(list(_KINDS.values())), strict=True)
        (people[ABROAD],) = self.parties([AccountKind.CUSTOMER], UGX)
        return people

    def charge(self, business: Party, bearer: str) -> None:
        """Who bears the charge of the business's bills."""
        if bearer != self._bearers.get(business.number, "shared"):
            self.document("biller", f"KES/paybill/{business.number}", f'bearer = "{bearer}"'.encode())
            self._bearers[business.number] = bearer

    # --- time -------------------------------------------------------------------------------------------------------

    async def wait(self, seconds: int) -> None:
        woken = asyncio.get_running_loop().create_future()
        heapq.heappush(self._sleepers, (self.now_ns + seconds * SECOND_NS, next(self._turns), woken))
        self.leave()
        await woken

    async def pay_orders(self) -> None:
        """Pay everybody's standing orders that are due."""
        async with self._is_running:
            await self._order_run.poll()

    def leave(self) -> None:
        """One life less that others must wait for."""
        self._awake -= 1
        if self._awake or not self._sleepers:
            return
        self._set_clock(self._sleepers[0][0])
        while self._sleepers and self._sleepers[0][0] <= self.now_ns:
            heapq.heappop(self._sleepers)[2].set_result(None)
            self._awake += 1

    def _set_clock(self, at_ns: int) -> None:
        self.now_ns = self.trusting.now_ns = self.checking.now_ns = at_ns
        self.node.write(encode_entry(at_ns))

    # --- what people read -------------------------------------------------------------------------------------------

    def watch(self, casts: list[Cast]) -> None:
        """What everybody has is noted after each entry from now on, for untrue_texts."""
        self._were = {}
        self._watched = np.array([party.account for cast in casts for party in cast.values()], np.int64)

    def _noting(self, data: bytes) -> EntryResult:
        result = self._write(data)
        if len(self._watched):
            self._were[result.position] = self.node.store.columns[self._watched][:, _SUMS]
        return result

    def untrue_texts(self, casts: list[Cast]) -> Iterator[tuple[int, str]]:
        """SMS that tell another balance than the account had: whose cast's, and the words."""
        places = {party.phone: at for at, party in enumerate(party for cast in casts for party in cast.values())}
        position, offset, last = min(self._were, default=0), 0, self.node.store.applied_position
        while position <= last:
            page = self._feed.read(position, offset, last, payments=True, transfers=False)
            for event in page.events:
                for sms in messages_of(event, SmsFormatters(_WORDS, _STYLE)):
                    told, at = _BALANCE.search(sms.text), places.get(sms.msisdn)
                    if told is None or at is None:
                        continue
                    has, owes, reserved = self._were[event.position][at].tolist()
                    later_minor = self._gained_after(event, self._watched[at])
                    real = (has - owes - reserved - later_minor) / (100 if "Ksh" in told[0] else 1)
                    if float(told[1].replace(",", "")) != real:
                        yield at // len(HAS), f"an SMS says {sms.text!r}, and the account has {real:,.2f}"
            position, offset = page.position, page.offset
        self._watched = np.zeros(0, np.int64)

    def _gained_after(self, event, account: int) -> int:
        """Return what later payments in the event's entry added to an account's available balance."""
        (batch,) = self.node.store.export(event.position, event.position, 1)
        entry = open_batch(batch).entry
        if event.offset >= len(entry.payments):
            return 0
        end = int(entry.payments[event.offset]["first_transfer"]) + int(entry.payments[event.offset]["legs"])
        later = entry.transfers[end:][batch.outcomes[end:, 0] == 0]
        later = later[later["flags"] & int(TransferFlag.POST | TransferFlag.VOID) == 0]
        is_credit = (later["credit_account"] == account) & (later["flags"] & int(TransferFlag.PENDING) == 0)
        return int(
            later["amount_minor"][is_credit].sum() - later["amount_minor"][later["debit_account"] == account].sum()
        )


def _first_monday(after_ns: int) -> int:
    month = datetime.fromtimestamp(after_ns // SECOND_NS, UTC).replace(day=1, hour=0, minute=0, second=0)
    month = (month + timedelta(days=32)).replace(day=1)
    return int((month + timedelta(days=-month.weekday() % 7) + EIGHT).timestamp()) * SECOND_NS


@contextmanager
def in_memory() -> Iterator[Path]:
    folder = Path(tempfile.mkdtemp(prefix="swindler", dir=IN_MEMORY if IN_MEMORY.is_dir() else None))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        folder.with_suffix(".toml").unlink(missing_ok=True)
