"""Checks the SMS messages that a gateway received: none missing, each phone's in order, and how many duplicated."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cluster.bench.sms_gateway import Arrival

Owed = Mapping[tuple[bytes, bytes], int]  # phone and receipt -> position of the payment in the log
COUNTED_SHARE = 0.9  # The rate uses this share of the messages, because the last ones wait for slow answers.


@dataclass(frozen=True, slots=True)
class DeliveryCheck:
    lost: int
    twice: int
    out_of_order: int  # First arrived after a later message to the same phone.
    unknown: int

    def problems(self, twice_max: int) -> list[str]:
        counts = {"lost": self.lost, "out of order": self.out_of_order, "of no payment": self.unknown}
        found = [f"{count:,} texts {what}" for what, count in counts.items() if count]
        return found + ([f"{self.twice:,} texts twice, where {twice_max:,} may"] if self.twice > twice_max else [])


def judged(owed: Owed, arrivals: Sequence[Arrival]) -> DeliveryCheck:
    seen, newest = set[tuple[bytes, bytes]](), dict[bytes, int]()
    twice = out_of_order = unknown = 0
    for phone, receipt, _ in arrivals:
        position = owed.get((phone, receipt))
        if position is None:
            unknown += 1
        elif (phone, receipt) in seen:
            twice += 1
        else:
            seen.add((phone, receipt))
            out_of_order += position < newest.get(phone, 0)
            newest[phone] = max(position, newest.get(phone, 0))
    return DeliveryCheck(len(owed) - len(seen), twice, out_of_order, unknown)


def per_second(arrivals: Sequence[Arrival]) -> float:
    counted = int(COUNTED_SHARE * len(arrivals))
    return counted / max(arrivals[counted][2] - arrivals[0][2], 1e-9)


def most_within(arrivals: Sequence[Arrival], span_s: float) -> int:
    times_s = [at_s for _, _, at_s in arrivals]
    return max((bisect_right(times_s, at_s + span_s) - first for first, at_s in enumerate(times_s)), default=0)
