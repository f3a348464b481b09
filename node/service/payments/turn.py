"""The payments of one round, each in its place: orders of the stages and rows of the columns, side by side."""

from __future__ import annotations

from collections.abc import Sequence, Set
from dataclasses import dataclass
from operator import attrgetter

import numpy as np

from node.ledger.history import Int64s
from node.ledger.overlay import Payments
from node.ledger.statuses import FraudDecision
from node.payments.by_column import PAYER
from node.service.payments.fast_path.cleared import Cleared
from node.service.payments.order import Order
from node.service.payments.proposal import Staged
from node.service.payments.stages.risk import Passed, as_payments
from node.service.rpc.revocations import ANY_KEY

NO_ROWS: Int64s = np.zeros(0, np.int64)


@dataclass(frozen=True, slots=True)
class Turn:
    """The payments of a round. Each has a place in it, from 0 on."""

    orders: Sequence[Order]
    pins: Sequence[str]
    places: Sequence[int]  # of the orders, rising
    cleared: Cleared | None = None  # these have the other places

    def involves(self, accounts: Set[int]) -> bool:
        """Whether one of these accounts pays or signs."""
        if ANY_KEY in accounts and any(one.signing.is_authorised for one in self.orders):
            return True
        if any(one.payer_account in accounts or one.signer_account in accounts for one in self.orders):
            return True
        return self.cleared is not None and not accounts.isdisjoint(self.cleared.rows[:, PAYER].tolist())

    def __len__(self) -> int:
        return len(self.orders) + len(self.cleared or ())


@dataclass(frozen=True, slots=True)
class Columns:
    cleared: Cleared
    places: Int64s
    passed: Passed = Passed(FraudDecision.NOT_SCORED, NO_ROWS, NO_ROWS)  # noqa: RUF009 (it is frozen)

    @classmethod
    def of(cls, turn: Turn) -> Columns | None:
        if not turn.cleared:
            return None
        every = np.arange(len(turn))
        return cls(turn.cleared, np.delete(every, turn.places) if turn.places else every)

    @classmethod
    def unscored(cls, cleared: Cleared) -> Columns:
        nothing = np.zeros(len(cleared), np.int64)
        return cls(cleared, np.arange(len(cleared)), Passed(FraudDecision.NOT_SCORED, nothing, nothing))

    def staged(self, at: int) -> Staged:
        return Staged(self.places.item(at), self.cleared.clearance(at))


def to_score(scored: Sequence[Staged], columns: Columns | None) -> tuple[Int64s, Payments, bytes]:
    """Places, rows and answers of all that the model sees, in the round's order: training reads it off the log."""
    if columns is not None and not scored:
        return columns.places, columns.cleared.as_payments(), bytes(len(columns.places))
    orders = [one.clearance.order for one in scored]
    places, payments = np.array([one.place for one in scored], np.int64), as_payments(orders)
    answers = bytes([order.signing.answer for order in orders])
    if columns is None:
        return places, payments, answers
    places = np.concatenate([places, columns.places])
    by_place = np.argsort(places)
    every = np.concatenate([payments, columns.cleared.as_payments()])
    return (
        places[by_place],
        every[by_place],
        np.frombuffer(answers.ljust(len(places), b"\0"), np.uint8)[by_place].tobytes(),
    )


def in_order(some: list[Staged], more: list[Staged]) -> list[Staged]:
    return sorted(some + more, key=attrgetter("place")) if more else some
