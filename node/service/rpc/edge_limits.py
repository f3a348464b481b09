"""Limits what one edge certificate may do without customers' PINs, so that a stolen certificate can neither lock many
accounts nor read the names of all customers.

Each phone that enters a correct PIN raises the limits: a busy edge has thousands a second, and a thief has none. Calls
beyond a limit are refused, and certainly not applied, until the window ends.

The public reaches these limits through an honest edge, so one calling phone adds only a few wrong PINs to them, and a
repeated request counts once. A phone that keeps guessing other people's PINs is refused instead of the edge.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from itertools import chain
from typing import Annotated, Any

import grpc
from kibubu.consents.v1 import consents_pb2
from kibubu.customers.v1 import customers_pb2 as c
from kibubu.fraud_reports.v1.fraud_reports_pb2 import ReportFraudRequest, ReportFraudResponse
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.rails.v1 import rails_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.screens.v1 import screens_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2 as standing
from msgspec import Meta

from kibubu_client.phones import normalised
from kibubu_shared.process.config import Table
from node.ledger.statuses import PaymentStatus
from node.payments.kinds import KINDS
from node.service import sources
from node.service.rpc.codec import CustomerStatus
from node.service.rpc.errors import NOT_APPLIED_KEY
from node.service.rpc.metrics import NodeMetrics

_SLOTS = 1 << 20
BUSY_PHONES, BUSY_SHARE = 5_000, 0.1  # above this many correct PINs, a sample of one call in ten is enough
WRONG_PINS_PER_PHONE_MAX = 3  # the most that one calling phone adds to its edge's count in a window
GUESSES_PER_PHONE_MAX = 6  # wrong PINs of other people's accounts, after which the calling phone is refused
_LOCKED = int(PaymentStatus.PIN_WRONG_AND_NOW_LOCKED)
_WRONG = frozenset({int(PaymentStatus.PIN_WRONG), _LOCKED})
PERMISSION_DENIED, RESOURCE_EXHAUSTED = grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.RESOURCE_EXHAUSTED
Answering = Callable[[Any, Any], Awaitable[Any]]
_Limit = Annotated[float, Meta(ge=0, le=10**12, title=f"0 to {10**12:,}")]
_log = logging.getLogger("kibubu.service")


class EdgeLimits(Table, frozen=True, forbid_unknown_fields=True):
    """The limits of one edge certificate in one time window.

    Each `_per_pin` field raises its limit for every phone that entered a correct PIN. Normally a few percent of PINs
    are wrong, and one in a thousand locks an account. The default of `phones` covers 2,000 payments a second that each
    look up two names, for the half minute before the first PIN arrives.
    """

    window_s: Annotated[_Limit, "The length of the time window."] = 600.0
    wrong_pins: Annotated[_Limit, "How many wrong PINs the edge may send."] = 300.0
    wrong_pins_per_pin: Annotated[_Limit, "Added to `wrong_pins` for each phone with a correct PIN."] = 0.2
    locked: Annotated[_Limit, "How many accounts the edge's wrong PINs may lock."] = 20.0
    locked_per_pin: Annotated[_Limit, "Added to `locked` for each phone with a correct PIN."] = 0.02
    phones: Annotated[_Limit, "How many different phone numbers the edge may look up."] = 200_000.0
    phones_per_pin: Annotated[_Limit, "Added to `phones` for each phone with a correct PIN."] = 20.0
    tries_at_once: Annotated[
        _Limit, "How many PIN checks may run at once, plus one for each phone with a correct PIN."
    ] = 1_000.0


class _Distinct:
    """An approximate count of distinct phones, in one megabyte. Hash collisions make it slightly too low."""

    __slots__ = ("_seen", "count")

    def __init__(self) -> None:
        self._seen = bytearray(_SLOTS)
        self.count = 0

    def add(self, phone: str) -> None:
        slot = hash(phone) % _SLOTS  # hash() is randomised per process, so attackers cannot choose the slot
        if not self._seen[slot]:
            self._seen[slot] = 1
            self.count += 1


@dataclass(slots=True)
class _Window:
    ends_s: float
    phones: _Distinct = field(default_factory=_Distinct)  # the phones that were looked up
    proved: _Distinct = field(default_factory=_Distinct)  # the phones that entered a correct PIN
    wrong: Counter[str] = field(default_factory=Counter)  # wrong PINs, by calling phone
    guesses: Counter[str] = field(default_factory=Counter)  # wrong PINs for other people's accounts, by calling phone
    locked: set[str] = field(default_factory=set)
    counted: set[int] = field(default_factory=set)  # hashes of the requests that had a wrong PIN
    wrong_total: int = 0
    trying: int = 0  # the PIN checks in progress
    is_logged: bool = False


class EdgeLimiter:
    """Counts each edge certificate's look-ups and wrong PINs, and refuses calls beyond its limits."""

    def __init__(
        self, limits: EdgeLimits | None = None, metrics: NodeMetrics | None = None,
        monotonic: Callable[[], float] = sources.monotonic,
    ) -> None:  # fmt: skip
        self._limits = limits or EdgeLimits()
        self._metrics = metrics
        self._monotonic = monotonic
        self._windows: dict[bytes, _Window] = {}  # by the certificate's URI name

    async def answer(self, name: bytes, inner: Answering, request: Any, context: Any) -> Any:
        """Call the handler `inner` and count its PIN checks, or refuse the call if the certificate is over a limit."""
        is_counted, window, tries = await self.admit(name, request, context), self._window(name), _tries(request)
        if window.guesses[_guessing_phone(request)] >= GUESSES_PER_PHONE_MAX:
            response = ReportFraudResponse if type(request) is ReportFraudRequest else p.OwnAccountResponse
            return response(status=PaymentStatus.PIN_LOCKED, status_name="pin_locked")
        # Concurrent PINs are all checked before the first wrong one is counted, so limit their number. The limit grows
        # with each correct PIN.
        if tries and window.trying and window.trying + tries > self._limits.tries_at_once + window.proved.count:
            await _refuse(context, RESOURCE_EXHAUSTED, "has too many PIN checks in progress")
        if not tries:
            return await inner(request, context)
        window.trying += tries
        # Use a separate task, so that a PIN is counted even if the caller disconnects before the response.
        answering = asyncio.ensure_future(inner(request, context))
        answering.add_done_callback(lambda done: _note(window, request, done, tries, is_counted=is_counted))
        return await asyncio.shield(answering)

    async def admit(self, name: bytes, request: Any, context: Any) -> bool:
        """Abort the call if this certificate is over a limit. Otherwise count the request's phones, and return whether
        the request belongs to the sample that is counted."""
        window = self._window(name)
        if reason := self._exceeded_limit(window):
            self._log_once(name, window, reason)
            await _refuse(context, PERMISSION_DENIED, reason)
        is_busy = window.proved.count >= BUSY_PHONES
        is_counted = not is_busy or int.from_bytes(sources.random_bytes(2)) < BUSY_SHARE * (1 << 16)
        if is_counted and (phones_of := _PHONES_OF.get(type(request))):
            for phone in phones_of(request):
                window.phones.add(phone)
        return is_counted

    def note_payment(self, name: bytes, payer: int) -> None:
        """Count a payment that followed this certificate's quote like a correct PIN. Followers see no PINs."""
        self._window(name).proved.add(str(payer))

    def _window(self, name: bytes) -> _Window:
        window, now_s = self._windows.get(name), self._monotonic()
        if window is None or now_s >= window.ends_s:
            window = self._windows[name] = _Window(now_s + self._limits.window_s)
        return window

    def _exceeded_limit(self, window: _Window) -> str:
        limits, proved = self._limits, window.proved.count
        if len(window.locked) > limits.locked + proved * limits.locked_per_pin:
            return "locked too many accounts with wrong PINs"
        if window.wrong_total > limits.wrong_pins + proved * limits.wrong_pins_per_pin:
            return "sent too many wrong PINs"
        if window.phones.count > limits.phones + proved * limits.phones_per_pin:
            return "looked up too many phone numbers"
        return ""

    def _log_once(self, name: bytes, window: _Window, reason: str) -> None:
        if self._metrics is not None:
            self._metrics.edge_refusals.inc()
        if not window.is_logged:
            window.is_logged = True
            _log.error(
                "%s %s and may have been stolen; it is refused until the current window ends", name.decode(), reason
            )


async def _refuse(context: Any, code: grpc.StatusCode, reason: str) -> None:
    context.set_trailing_metadata(((NOT_APPLIED_KEY, "1"),))
    await context.abort(code, f"this certificate {reason}; nothing was applied")


def _tries(request: Any) -> int:
    """Return the maximum number of PINs that the request can contain."""
    return len(request.payments) if type(request) is p.MakePaymentsRequest else int(type(request) in _TRIED)


def _note(window: _Window, request: Any, answered: asyncio.Future[Any], tries: int, *, is_counted: bool) -> None:
    window.trying -= tries
    if not is_counted or answered.cancelled() or answered.exception() is not None:
        return
    for phone, status in _TRIED[type(request)](request, answered.result()):
        if status == 0:
            window.proved.add(phone)
        elif status in _WRONG:
            _note_wrong(window, request, phone, locks=status == _LOCKED)


def _note_wrong(window: _Window, request: Any, phone: str, *, locks: bool) -> None:
    """Count a wrong PIN, once for each distinct request.

    A gateway that sends the whole input history repeats each wrong PIN with every later key press. Payments need no
    hash, because their outcome says whether they are duplicates.
    """
    if type(request) is not p.MakePaymentsRequest:
        if (digest := hash(request.SerializeToString())) in window.counted:
            return
        window.counted.add(digest)
    if guesser := _guessing_phone(request):
        window.guesses[guesser] += 1
        window.wrong_total += 1
    elif window.wrong[phone] < WRONG_PINS_PER_PHONE_MAX:
        window.wrong[phone] += 1
        window.wrong_total += 1
    if locks:
        window.locked.add(phone)


def _guessing_phone(request: Any) -> str:
    """Return the calling phone if the request tries the PIN of another phone's account, and otherwise ""."""
    if type(request) not in (p.BlockAccountRequest, ReportFraudRequest) or not request.from_msisdn:
        return ""
    caller = _one_form(request.from_msisdn, request.currency)
    return caller if caller != _one_form(request.msisdn, request.currency) else ""


def _of_payment(request: Any) -> tuple[str, str]:
    return request.payment.payer_msisdn, request.payment.payee


def _of_payments(payments: Iterable[p.Payment]) -> Iterable[str]:
    return (phone for payment in payments for phone in (payment.payer_msisdn, payment.payee))


def _of_screens(request: screens_pb2.ReadRequest) -> Iterable[str]:
    quoted = _of_payments(request.quotes)
    return chain((one.msisdn for one in request.dials), (one.msisdn for one in request.habits), quoted)


def _msisdn(request: Any) -> tuple[str]:
    return (request.msisdn,)


def _payer(request: Any) -> tuple[str]:
    return (request.payer_msisdn,)


# For each request type: the phones whose names, payments or settings it reads or changes without a PIN.
_PHONES_OF: dict[type[Any], Callable[[Any], Iterable[str]]] = {
    c.GetStandingRequest: _msisdn,
    c.RegisterRequest: _msisdn,
    c.CheckIdNumberRequest: _msisdn,
    c.CancelRequest: _msisdn,
    consents_pb2.ListPhoneConsentsRequest: _msisdn,
    consents_pb2.EndConsentRequest: _msisdn,
    standing.ListStandingOrdersRequest: _msisdn,
    standing.ChangeStandingOrderRequest: _msisdn,
    standing.QuoteStandingOrderRequest: lambda request: (request.msisdn, request.terms.payee),
    p.QuotePaymentRequest: _of_payment,
    p.QuotePaymentsRequest: lambda request: _of_payments(request.payments),
    rails_pb2.QuoteOutgoingPaymentRequest: _of_payment,
    rails_pb2.ListTokensRequest: _msisdn,
    rails_pb2.GetBankAccountRequest: lambda request: (str(request.account_number or request.msisdn),),
    screens_pb2.ReadRequest: _of_screens,
    p.ListReturnableRequest: _msisdn,
    p.ListStoppableRequest: _msisdn,
    p.ListWaitingRequest: _msisdn,
    p.SetLanguageRequest: _msisdn,
    p.GetProfilesRequest: lambda request: (one.msisdn for one in request.phones),
    p.GetHabitsRequest: lambda request: (one.msisdn for one in request.queries),
    p.IdentifyNumbersRequest: lambda request: (one.number for one in request.numbers),
    p.ForgetBillerRequest: _msisdn,
    p.DisputeReversalRequest: _msisdn,
    p.StopPaymentRequest: _payer,
    p.DeclinePayRequestRequest: _payer,
}


def _paid(request: p.MakePaymentRequest, outcome: p.Outcome) -> tuple[str, int]:
    """Return the payer and the status of the PIN check. A duplicate gives -1, because no PIN was compared."""
    status = -1 if outcome.duplicate else outcome.status
    payment = request.payment
    if payment.payer and (terms := KINDS.get(payment.kind)) is not None and terms.payer_keys:
        return payment.payer, status
    return _one_form(payment.payer_msisdn, payment.currency), status


def _one_form(msisdn: str, currency: str) -> str:
    """Normalise a phone number, so that one phone cannot count several times under different spellings."""
    return normalised(msisdn, currency) or msisdn


def _own(request: Any, response: Any) -> tuple[tuple[str, int]]:
    return ((_one_form(request.msisdn, request.currency), response.status),)


def _of_agent(request: c.RegisterRequest, response: c.CustomerResponse) -> tuple[tuple[str, int]]:
    is_compared = request.agent_msisdn and not request.validate_only and not response.duplicate
    return ((_one_form(request.agent_msisdn, request.currency), response.status if is_compared else -1),)


def _of_id_number(request: c.CheckIdNumberRequest, response: c.CustomerResponse) -> tuple[tuple[str, int]]:
    """Return the phone and the status to count for an ID number check.

    A wrong number counts as a wrong PIN, even under the request ID of a correct one. A correct number is not counted,
    because it is no secret.
    """
    is_wrong = response.status in (CustomerStatus.ID_NUMBER_WRONG, PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
    return ((request.msisdn, PaymentStatus.PIN_WRONG if is_wrong and not response.duplicate else -1),)


# For each request type: whose PIN was checked, and with what status.
_TRIED: dict[type[Any], Callable[[Any, Any], Iterable[tuple[str, int]]]] = {
    p.MakePaymentRequest: lambda request, response: (_paid(request, response.outcome),),
    p.MakePaymentsRequest: lambda request, response: (
        _paid(one, item.outcome)
        for one, item in zip(request.payments, response.items, strict=True)
        if not item.error_code
    ),
    p.CheckBalanceRequest: _own,
    p.ChangePinRequest: _own,
    p.ManageOwnLimitRequest: _own,
    c.CheckPinRequest: _own,
    savings_pb2.ManageSavingsRequest: _own,
    consents_pb2.ApproveConsentRequest: _own,
    standing.CreateStandingOrderRequest: lambda request, response: (
        (_one_form(request.msisdn, request.terms.currency), response.status),
    ),
    # Pausing and cancelling compare no PIN.
    standing.ChangeStandingOrderRequest: lambda request, response: (
        _own(request, response) if request.state == standing.ORDER_STATE_ACTIVE else ()
    ),
    overdraft_pb2.ManageOverdraftRequest: _own,
    c.RegisterRequest: _of_agent,
    c.CheckIdNumberRequest: _of_id_number,
    p.BlockAccountRequest: _own,
    ReportFraudRequest: lambda request, response: (_of_id_number if request.id_number else _own)(request, response),
    p.CheckIdentityRequest: lambda request, response: (
        (request.agent or _one_form(request.agent_msisdn, request.currency), response.status),
    ),
    p.SetRepeatRuleRequest: lambda request, response: ((request.business, response.status),),
    p.RequestPaymentRequest: lambda request, response: (
        (
            request.merchant or _one_form(request.merchant_msisdn, request.currency),
            -1 if response.duplicate else response.status,
        ),
    ),
}
