"""Which payments are being decided, and which wait behind whom: an id is worked on once, and of each signer one payment
at a time. Payments that a repeat rule compares also wait for each other, whoever signs them. Runs on the service's
event loop alone."""

from __future__ import annotations

from collections import deque

from node.service.limits import WAITING_PER_ACCOUNT_MAX
from node.service.payments.calls import Answer
from node.service.payments.claims import Claims
from node.service.payments.fast_path.cleared import unpacked
from node.service.payments.members import Job, Row
from node.service.payments.repeats import RepeatKey
from node.service.payments.retries import Result
from node.service.rpc.metrics import NodeMetrics


class Lineup:
    def __init__(self, metrics: NodeMetrics) -> None:
        self._metrics = metrics
        self._jobs: dict[int, Job] = {}  # by id
        self._rows: dict[int, Row] = {}
        self._busy: dict[int, list[Job]] = {}  # signer's account -> who waits behind the payment being decided
        self._alike: dict[RepeatKey, deque[Job]] = {}  # who waits behind the job that has this key
        self.claims = Claims()  # what orders that are being decided must have for themselves
        self.ready: deque[Job] = deque()  # it is their turn

    def __len__(self) -> int:
        return len(self._jobs) + len(self._rows)

    def is_busy(self, signer: int) -> bool:
        return signer in self._busy

    def job(self, payment_id: int) -> Job | None:
        """To wait behind. A payment that goes by column gets one now."""
        if (row := self._rows.pop(payment_id, None)) is not None:
            self._jobs[payment_id] = row.job()
        return self._jobs.get(payment_id)

    def takes_row(self, row: Row) -> bool:
        """Only if it is its turn at once."""
        payment_id = row.payment_id
        if row.signer in self._busy or payment_id in self._rows or payment_id in self._jobs:
            return False
        self._busy[row.signer], self._rows[payment_id] = [], row
        return True

    def add(self, job: Job) -> None:
        """Raises QueueFullError."""
        alone_on = job.order.signing.alone_on
        if alone_on in self.claims:
            raise self._metrics.queue_full(
                "same_payment", "another payment of the same thing is being decided; nothing was applied"
            )
        if len(self._busy.get(job.order.signer_account, ())) >= WAITING_PER_ACCOUNT_MAX:
            raise self._metrics.queue_full("pin", "too many payments under this PIN wait; nothing was applied")
        self._jobs[job.payment_id] = job
        if alone_on:
            self.claims.add(alone_on)
        if job.repeat_key is not None:
            if job.repeat_key in self._alike:
                self._alike[job.repeat_key].append(job)
                return
            self._alike[job.repeat_key] = deque()
        self.wait_for_turn(job)

    def wait_for_turn(self, job: Job) -> None:
        waiting = self._busy.get(job.order.signer_account)
        if waiting is None:
            self._busy[job.order.signer_account] = []
            self.ready.append(job)
        else:
            waiting.append(job)

    def pass_turn(self, signer: int) -> None:
        waiting = self._busy[signer]
        if waiting:
            self.ready.append(waiting.pop(0))
        else:
            del self._busy[signer]

    def finish(self, job: Job, result: Result) -> None:
        del self._jobs[job.payment_id]
        if job.repeat_key is not None:
            if waiting := self._alike[job.repeat_key]:
                self.wait_for_turn(waiting.popleft())
            else:
                del self._alike[job.repeat_key]
        if alone_on := job.order.signing.alone_on:
            self.claims.discard(alone_on)
            self.claims.on_decided(alone_on)
        job.finish(result)

    def finish_row(self, row: Row, answer: Answer) -> None:
        """Passes its turn, too."""
        self.pass_turn(row.signer)
        if self._rows.pop(row.payment_id, None) is not None:
            row.seat[0].put(row.seat[1], answer)
        else:
            self.finish(self._jobs[row.payment_id], unpacked(answer) if isinstance(answer, bytes) else answer)
