"""Things that only one at a time may decide about on the leader, each known by a number: a voucher that is being
redeemed, an operation that is being paid or ended, a customer's list of requests that is being written."""

from __future__ import annotations

from collections.abc import Callable


class Claims(set[int]):
    def __init__(self) -> None:
        super().__init__()
        self.on_decided: Callable[[int], None] = lambda number: None  # the ledger may now say more about it
