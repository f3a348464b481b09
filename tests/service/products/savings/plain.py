"""One saver's money, calculated from the manual's rules without rounding. It shares no code with the product."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

PARTS = 10_000 * 365  # of a cent, so that a day's interest at a yearly rate in basis points is a whole number of them


@dataclass
class Pot:
    balance: int = 0
    owed: int = 0  # in PARTS
    owed_if_early: int = 0
    gross: int = 0
    tax: int = 0

    def pay(self, tax_bps: int) -> None:
        paid, self.owed = divmod(self.owed, PARTS)
        self.owed_if_early = self.owed
        self.gross += paid
        tax = self.gross * tax_bps // 10_000 - self.tax
        self.tax += tax
        self.balance += paid - tax


def daily(balance: int, bands: Sequence[tuple[int, int]]) -> int:
    tops = [low for low, _ in bands[1:]] + [balance]
    return sum(max(min(balance, top) - low, 0) * rate for (low, rate), top in zip(bands, tops, strict=True))


@dataclass
class Saver:
    saved: Pot = field(default_factory=Pot)
    locked: Pot = field(default_factory=Pot)
    declines: bool = False
    lock_rate: int = 0
    last_day: int = -1
    is_early: bool = False

    def end_day(self, day: int, bands: Sequence[tuple[int, int]], tax_bps: int, *, posts: bool = True) -> None:
        saved, locked = self.saved, self.locked
        if saved.balance:
            saved.owed += daily(saved.balance, bands)
        if locked.balance:
            locked.owed += daily(locked.balance, [(0, self.lock_rate)])
            locked.owed_if_early += daily(locked.balance, bands)
        if self.declines:
            saved.owed = locked.owed = locked.owed_if_early = 0
        if posts or not saved.balance:
            saved.pay(tax_bps)
        if locked.balance and self.last_day <= day:
            locked.owed = min(locked.owed, locked.owed_if_early) if self.is_early else locked.owed
            locked.pay(tax_bps)
            saved.balance, locked.balance = saved.balance + locked.balance, 0
