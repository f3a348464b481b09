"""The ids of a session's requests: a retry gets the same id, another session never does.

A session whose path the edge keeps has a unique origin. Where the gateway sends the whole path, the id comes from the
gateway's session number, which may be reused. If the ledger's payment under that id is older than this session, it
belongs to another, and this session uses an id that includes its start time."""

from __future__ import annotations

import hashlib

from kibubu.payments.v1 import payments_pb2

from ussd_edge.limits import CLOCKS_APART_MS_MAX, DAY_S, PROMISE_S_MAX
from ussd_edge.menu.orders import Order
from ussd_edge.sessions import EVER_MS, Origin


def step_id(gateway: str, session_id: str, msisdn: str, step: int, what: str) -> bytes:
    """16 bytes from where the PIN was typed and what it was for; the PIN itself is no part of it."""
    parts = "\x1f".join((gateway, session_id, msisdn, str(step), what))
    return hashlib.sha256(parts.encode()).digest()[:16]


def what_of(order: Order) -> str:
    payee = order.payee or order.original or (f"request {order.request}" if order.request else "")
    return "\x1f".join((str(int(order.kind)), payee, str(order.amount_minor), order.reference))


class StepIds:
    def __init__(self, origin: Origin, msisdn: str, now_ms: int) -> None:
        self._gateway, self._session_id, self._msisdn = origin.gateway, origin.session_id, msisdn
        self._begun = f"{origin.session_id}.{origin.begun_ms}" if origin.begun_ms > EVER_MS else ""
        since_ms = origin.begun_ms - CLOCKS_APART_MS_MAX if origin.begun_ms else now_ms - PROMISE_S_MAX * 1_000
        self._since_ns = since_ms * 1_000_000
        day = (origin.begun_ms or now_ms) // (DAY_S * 1_000)
        self._of_day = origin.session_id if origin.begun_ms == EVER_MS else f"{origin.session_id}.d{day}"
        self.is_number_reused = False  # by this phone, within a day

    def of(self, step: int, what: str) -> bytes:
        """The id of a request that is no payment. Edges without a common store agree on a session's day but not on its
        start, and under two ids a wrong PIN would count twice."""
        return step_id(self._gateway, self._begun if self.is_number_reused else self._of_day, self._msisdn, step, what)

    def of_quote(self, order: Order, screen: int) -> bytes:
        return step_id(self._gateway, self._session_id, self._msisdn, screen, f"quote {what_of(order)}")

    def of_payment(self, order: Order, step: int) -> bytes:
        return step_id(self._gateway, self._session_id, self._msisdn, step, what_of(order))

    def of_payment_anew(self, order: Order, step: int) -> bytes:
        """The id to use if another session took the usual one; b"" if this session's start time is unknown."""
        return step_id(self._gateway, self._begun, self._msisdn, step, what_of(order)) if self._begun else b""

    def is_of_another_session(self, outcome: payments_pb2.Outcome) -> bool:
        return 0 < outcome.timestamp_ns < self._since_ns
