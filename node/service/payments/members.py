"""Who is in a round: jobs of the stages and rows of the columns, each with those who wait for its outcome."""

from __future__ import annotations

from dataclasses import dataclass

from kibubu.payments.v1 import payments_pb2
from msgspec import Struct

from node.service.payments.calls import Seat
from node.service.payments.fast_path.cleared import Cleared
from node.service.payments.order import Order
from node.service.payments.repeats import RepeatKey
from node.service.payments.retries import Listener, Result
from node.service.payments.turn import Turn
from node.service.rpc.actors import Actor, Divide, by_payment_id
from node.service.rpc.revocations import Watch


@dataclass(slots=True)
class Job:
    order: Order
    pin: str
    waiting: list[tuple[Listener, int]]  # who hears the outcome; all but the first asked for what was under way already
    term: int
    is_validated: bool = False
    repeat_key: RepeatKey | None = None

    @property
    def payment_id(self) -> int:
        return self.order.payment_id

    def finish(self, result: Result) -> None:
        for number, (call, index) in enumerate(self.waiting):
            if number and isinstance(result, payments_pb2.Outcome):
                result, first = payments_pb2.Outcome(), result
                result.CopyFrom(first)
                result.duplicate = True
            call.put(index, result)


class Row(Struct, frozen=True, gc=False):
    """A payment that goes by column."""

    payment_id: int
    signer: int
    cleared: Cleared
    number: int  # in there
    request: payments_pb2.MakePaymentRequest
    seat: Seat

    def job(self) -> Job:
        """For others to wait behind. The payment goes on by column."""
        return Job(self.cleared.clearance(self.number).order, self.request.pin, [self.seat], 0)


class Members:
    def __init__(self, jobs: list[Job], watch: Watch) -> None:
        self.watch = watch  # begun before any of them was cleared
        self.in_order: list[Job | Row] = [*jobs]
        self.term = 0  # in which the ids of the rows were found to be new

    def actors(self) -> Actor | Divide | None:
        """The persons who asked for these payments, for the audit log."""
        actors = [(one.seat if isinstance(one, Row) else one.waiting[0])[0].actor for one in self.in_order]
        if actors.count(actors[0]) == len(actors):
            return actors[0]
        pairs = zip(self.in_order, actors, strict=True)
        return by_payment_id({one.payment_id: actor for one, actor in pairs if actor is not None})

    def turn(self) -> tuple[Turn, int]:
        """With the earliest term in which an id was found to be new."""
        rows = [one for one in self.in_order if isinstance(one, Row)]
        jobs = {place: one for place, one in enumerate(self.in_order) if isinstance(one, Job)}
        cleared, terms = None, [job.term for job in jobs.values()]
        if rows:
            cleared = rows[0].cleared
            cleared = cleared if len(rows) == len(cleared) else cleared.only([row.number for row in rows])
            terms.append(self.term)
        return Turn([job.order for job in jobs.values()], [job.pin for job in jobs.values()], [*jobs], cleared), min(
            terms
        )
