"""Simulates savers over many days, with leader changes, downtime and late runs, beside a plain calculation."""

from __future__ import annotations

import asyncio
import random
from datetime import UTC, datetime

from kibubu_client.country_clock import HOME
from node.ledger.columns import AccountKind
from node.products.savings.orders import LOCK, SAVE, WITHDRAW
from node.products.savings.terms import BANK, TAX
from node.service.daily_run import DailyRun
from tests.service.products.savings.bank import BANDS, LOCKS, TAX_BPS, WAIT_DAYS, Bank, document, put_terms
from tests.service.products.savings.plain import Saver
from tests.service.town import Party, Town

LATER_BANDS = ((10_000, 901), (1_000_000, 1_203))


class Year:
    """Another product joins by extending `runs`, `act`, `end_day` and `compare`."""

    def __init__(self, town: Town, customers: int, seed: int, posting: str = "daily") -> None:
        print(f"seed {seed}")
        self.town, self.bank, self.draw = town, Bank(town), random.Random(seed)
        self.posting = posting
        put_terms(town.node, document(posting=posting))
        self.people = town.parties([AccountKind.CUSTOMER] * customers, shillings=1_000_000)
        self.savers = {one: Saver() for one in self.people}
        self.bands: tuple[tuple[int, int], ...] = BANDS
        self.interruptions = self.days_down = 0

    def runs(self) -> list[DailyRun]:
        return [self.bank.daily]

    async def live(self, days: int, acts_a_day: int) -> None:
        bank, draw, first, down_until = self.bank, self.draw, self.bank.today, 0
        await asyncio.gather(*(bank.manage(one, "OPEN") for one in self.people))
        await asyncio.gather(*(self._move(one, "save") for one in self.people))
        await self._run()
        for day in range(first, first + days):
            if day == first + days // 2:
                self.bands = LATER_BANDS
                put_terms(self.town.node, document(f"{HOME.date_of(HOME.day_start_ns(day))}T12:00:00", self.bands))
            if day > down_until and draw.random() < 0.05:
                down_until = day + draw.randint(1, 4)
            if day >= down_until:
                bank.go_to(day, 20)
                is_late = draw.random() < 0.3 or day == down_until
                if is_late:  # Money moves after midnight, before the run.
                    await asyncio.gather(*(self._move(one, "late") for one in draw.sample(self.people, acts_a_day)))
                await self._run()
                await asyncio.gather(*map(self.act, draw.sample(self.people, acts_a_day)))
            else:
                self.days_down += 1
            self.end_day(day)
        bank.go_to(first + days)
        await self._run()
        self.compare()

    async def _run(self) -> None:
        node = self.town.node
        for number in range(len(self.runs())):
            if self.draw.random() < 0.3:  # The leader fails in the middle, and its last entry may or may not survive.
                node.immediate, survivors = False, self.draw.randrange(5)
                looking = asyncio.ensure_future(self.runs()[number].poll())
                while not looking.done():
                    await asyncio.sleep(0)
                    if node.waiting and survivors:
                        node.apply_next()
                        survivors -= 1
                    elif node.waiting:
                        node.lose_next(but_apply=self.draw.random() < 0.5)
                        self.interruptions += 1
                node.immediate = True
                await looking
                self.bank.change_leader()
            await self.runs()[number].poll()

    async def act(self, who: Party) -> None:
        saver, today = self.savers[who], self.bank.today
        what = self.draw.choices(["save", "withdraw", "lock", "unlock", "switch"], [4, 3, 4, 2, 1])[0]
        if what == "switch":
            saver.declines = not saver.declines
            assert not (await self.bank.manage(who, ("ACCEPT", "DECLINE")[saver.declines] + "_INTEREST")).status
        elif what == "unlock":
            assert bool((await self.bank.manage(who, "UNLOCK_EARLY")).status) == (not saver.locked.balance)
            if saver.locked.balance and today + WAIT_DAYS < saver.last_day:
                saver.last_day, saver.is_early = today + WAIT_DAYS, True
        else:
            if what == "lock" and not saver.locked.balance:
                days = self.draw.choice(list(LOCKS))
                assert not (await self.bank.manage(who, "START_LOCK", lock_days=days, target_minor=100)).status
                saver.lock_rate, saver.last_day, saver.is_early = LOCKS[days], today + days - 1, False
            await self._move(who, what)

    async def _move(self, who: Party, what: str) -> None:
        saver, amount_minor = self.savers[who], self.draw.randint(1, 3 * 10 ** self.draw.randint(1, 6))
        if what == "late":  # Interest that is not posted yet cannot be withdrawn.
            amount_minor = min(amount_minor, self.bank.savings(who).balance_minor)
            what, amount_minor = ("withdraw", amount_minor) if amount_minor % 2 else ("save", amount_minor + 1)
        kind, pot, sign, is_allowed = {
            "save": (SAVE, saver.saved, 1, True),
            "withdraw": (WITHDRAW, saver.saved, -1, amount_minor <= saver.saved.balance),
            "lock": (LOCK, saver.locked, 1, not saver.is_early),
        }[what]
        outcome = await self.bank.move(who, kind, amount_minor)
        assert (outcome.status == 0) == is_allowed, (what, outcome.status_name)
        pot.balance += sign * amount_minor * is_allowed

    def end_day(self, day: int) -> None:
        posts = self.posting == "daily" or datetime.fromtimestamp((day + 1) * 86_400, UTC).day == 1
        for saver in self.savers.values():
            saver.end_day(day, self.bands, TAX_BPS, posts=posts)

    def compare(self) -> None:
        for who, saver in self.savers.items():
            found = self.bank.savings(who)
            assert (found.balance_minor, found.locked_minor) == (saver.saved.balance, saver.locked.balance), who
        pots = [pot for saver in self.savers.values() for pot in (saver.saved, saver.locked)]
        assert self.bank.system_minor(BANK) == -sum(pot.gross for pot in pots) < 0
        assert self.bank.system_minor(TAX) == sum(pot.tax for pot in pots)
        self.town.node.assert_balanced()
