"""A plain account of what each has been given and told, kept beside the ledger. Whoever is paid gives something of the
same worth for it: cash over the counter, goods, airtime. So nobody is richer or poorer after any payment, but for the
fees that were told and the commissions that were earned; and what comes back is exchanged again."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

OFFSET = timedelta(hours=3)  # of Nairobi


@dataclass(slots=True)
class Payment:
    """As everybody was told of it."""

    number: int
    verb: str
    payer: str
    payee: str
    minor: int
    at_ns: int
    status: str
    request: dict[str, object]
    fee_minor: int = 0
    payee_fee_minor: int = 0
    commission_minor: int = 0
    secret: str = ""
    is_done: bool = False
    is_handed: bool = False  # something was given for it
    returned_minor: int = 0
    taken_minor: int = 0  # the same, in the payee's currency
    is_void: bool = False  # what was reserved is free again
    lost_abroad_minor: int = 0  # of the number: what arrives is another currency's


@dataclass(slots=True)
class Purse:
    opening_minor: int = 0
    got_minor: int = 0  # in cash, goods and airtime
    fees_minor: int = 0
    commissions_minor: int = 0
    returnable_minor: int = 0  # commissions for what was given back: the operator may take them back
    spent: list[Payment] = field(default_factory=list)

    def unfair_minor(self, balance_minor: int) -> int:
        """What somebody has more, or less, than was told and agreed."""
        gained_minor = balance_minor - self.opening_minor + self.got_minor
        unfair_minor = gained_minor + self.fees_minor - self.commissions_minor
        return 0 if -self.returnable_minor <= unfair_minor <= 0 else unfair_minor


def periods(at_ns: int) -> tuple[int, int, int]:
    """The local day, its week's Monday and its month's first."""
    day = (datetime.fromtimestamp(at_ns // 1_000_000_000, UTC) + OFFSET).date()
    return day.toordinal(), day.toordinal() - day.weekday(), day.replace(day=1).toordinal()


def used_minor(spent: list[Payment], now_ns: int) -> tuple[int, int, int]:
    """What somebody has spent today, this week and this month, without what came back."""
    today, sums = periods(now_ns), [0, 0, 0]
    for payment in spent:
        if not payment.is_void:
            for at, period in enumerate(periods(payment.at_ns)):
                sums[at] += (payment.minor - payment.returned_minor) * (period == today[at])
    return sums[0], sums[1], sums[2]
