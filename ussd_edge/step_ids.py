"""This module derives the IDs of a session's requests. A retry gets the same ID, and another session never does.

A session whose path the edge stores has a unique origin. If the gateway sends the whole path, the ID is derived from
the gateway's session ID, which may be reused. If the ledger's payment under that ID is older than this session, it
belongs to another session, and this one uses an ID that includes its start time. If that is likely but not
certain, the session neither pays nor shows the result.
"""

from __future__ import annotations

import hashlib

from kibubu.payments.v1 import payments_pb2
from msgspec import Struct

from ussd_edge.gateways import mobile_networks
from ussd_edge.limits import CLOCKS_APART_MS_MAX, DAY_S, RETRY_MS_MAX, SHOWN_SCREEN_S_MAX
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.sessions import UNIQUE_ID_MS, Origin

_IN_CASH = (Kind.CASH_OUT, Kind.CASH_IN, Kind.REDEEM_VOUCHER)


def step_id(gateway: str, session_id: str, msisdn: str, step: int, purpose: str) -> bytes:
    """Return a 16-byte ID derived from the session, the step and the request's content. It never depends on the PIN."""
    return hashlib.sha256(f"{gateway}\x1f{session_id}\x1f{msisdn}\x1f{step}\x1f{purpose}".encode()).digest()[:16]


def purpose_of(order: Order) -> str:
    payee = order.payee or order.original or (f"request {order.request}" if order.request else "")
    if order.institution:
        payee = f"{order.institution} {payee}"
    return f"{int(order.kind)}\x1f{payee}\x1f{order.amount_minor}\x1f{order.reference}"


class StepIds(Struct, gc=False):
    origin: Origin
    msisdn: str
    now_ms: int
    is_session_id_reused: bool = False  # this phone has had the same session ID within a day

    @property
    def _begun(self) -> str:
        return f"{self.origin.session_id}.{self.origin.begun_ms}" if self.origin.begun_ms > UNIQUE_ID_MS else ""

    def of(self, step: int, purpose: str) -> bytes:
        """Return the ID of a request that is not a payment.

        It includes the session's day, not its start time: edges without a common store agree only on the day, and under
        two IDs a wrong PIN would count twice.
        """
        day = (self.origin.begun_ms or self.now_ms) // (DAY_S * 1_000)
        of_day = self.origin.session_id if self.origin.begun_ms == UNIQUE_ID_MS else f"{self.origin.session_id}.d{day}"
        return step_id(
            self.origin.gateway, self._begun if self.is_session_id_reused else of_day, self.msisdn, step, purpose
        )

    def of_quote(self, order: Order, screen: int) -> bytes:
        return step_id(self.origin.gateway, self.origin.session_id, self.msisdn, screen, f"quote {purpose_of(order)}")

    def of_payment(self, order: Order, step: int) -> bytes:
        return step_id(self.origin.gateway, self.origin.session_id, self.msisdn, step, purpose_of(order))

    def of_payment_fallback(self, order: Order, step: int) -> bytes:
        """Return the ID to use if another session took the usual one, or b"" if this session's start time is
        unknown.
        """
        return step_id(self.origin.gateway, self._begun, self.msisdn, step, purpose_of(order)) if self._begun else b""

    def is_of_another_session(self, outcome: payments_pb2.Outcome) -> bool:
        begun_ms = self.origin.begun_ms
        since_ms = begun_ms - CLOCKS_APART_MS_MAX if begun_ms else self.now_ms - SHOWN_SCREEN_S_MAX * 1_000
        return 0 < outcome.timestamp_ns < max(since_ms * 1_000_000, self.origin.after_ns + 1)

    def may_be_of_another_session(self, outcome: payments_pb2.Outcome) -> bool:
        """Unlike `is_of_another_session`, this trusts the clocks, so it must never lead to a payment."""
        return 0 < outcome.timestamp_ns < max(self.origin.begun_ms, self.origin.doubted_ms) * 1_000_000

    def may_be_of_unseen_dial(self, outcome: payments_pb2.Outcome, order: Order) -> bool:
        """Return whether a paid result must be withheld, because Safaricom's new dial can look exactly like a retry.

        Only a prompt retry gets the result, and none does if the result tells somebody to hand over cash.
        """
        is_late = outcome.timestamp_ns // 1_000_000 < self.now_ms - RETRY_MS_MAX
        return (
            self.origin.gateway == mobile_networks.SAFARICOM_NAME
            and bool(outcome.receipt)
            and (is_late or order.kind in _IN_CASH)
        )

    def is_recent(self, outcome: payments_pb2.Outcome) -> bool:
        return outcome.timestamp_ns >= (self.origin.begun_ms - CLOCKS_APART_MS_MAX) * 1_000_000

    @property
    def is_start_known(self) -> bool:
        return self.origin.begun_ms > 0
