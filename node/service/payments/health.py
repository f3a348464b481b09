"""Tells operators in one sentence whether the node accepts payments. It inspects state and makes no test payment."""

from __future__ import annotations

from collections.abc import Callable

from node.ledger.statuses import PinVerdict
from node.payments.tariffs import Tariffs
from node.service.fraud.client import FraudClient
from node.service.limits import PINS_LOOKED_AT, QUEUED_PAYMENTS_MAX
from node.service.payments.pipeline import PaymentPipeline
from node.storage.disk.free_space import FreeSpaceMonitor, SpaceLevel

TAKEN, REFUSED = "taken", "refused"


class PaymentsHealth:
    def __init__(
        self,
        is_ready: Callable[[], bool],
        room: FreeSpaceMonitor,
        pipeline: PaymentPipeline,
        tariffs: Tariffs,
        fraud: FraudClient | None,
        time_ns: Callable[[], int],
    ) -> None:
        self._is_ready, self._room, self._pipeline = is_ready, room, pipeline
        self._tariffs, self._fraud, self._time_ns = tariffs, fraud, time_ns

    def __call__(self) -> str:
        """Return a sentence that begins with TAKEN or REFUSED and names the most serious problem."""
        now_ns = self._time_ns()
        currencies = {self._tariffs.currency_of(ledger): ledger for ledger in sorted(self._tariffs.ledgers)}
        unpriced = [name for name, ledger in currencies.items() if self._tariffs.in_force(ledger, now_ns) is None]
        wrong_pins = self._pipeline.processor.last_pins.count(PinVerdict.WRONG)
        if not self._is_ready():
            return f"{REFUSED}, this node is not the leader"
        if self._room.room is not SpaceLevel.OK:
            return f"{REFUSED}, {self._room.shortage}"
        if self._pipeline.queue_length >= QUEUED_PAYMENTS_MAX:
            return f"{REFUSED}, the queue is full with {QUEUED_PAYMENTS_MAX:,} payments"
        if len(unpriced) == len(currencies):
            return f"{REFUSED}, no tariff is in force: load one with `kibubu tariff load`"
        if 2 * wrong_pins > PINS_LOOKED_AT:
            return (
                f"{REFUSED} for the most part, {wrong_pins} of the last {PINS_LOOKED_AT} PINs were wrong: "
                "either somebody is guessing, or pin.key_file is not the key that the PINs were set with"
            )
        if unpriced:
            return f"{TAKEN}, but not in {', '.join(unpriced)}, which has no tariff in force"
        if self._fraud is not None and not self._fraud.answers:
            return f"{TAKEN}, but the fraud sidecar does not answer: large payments are held for review"
        return TAKEN
