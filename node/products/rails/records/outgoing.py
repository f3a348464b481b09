"""The replicated state of an outgoing payment, how a partner's report changes it, and its index by reference.

A payment without a `Progress` record is only reserved. A final state forms one atomic group with the end of the
reservation, and so does a reversal with its refund. The booking follows in a later entry while an older node remains,
or if the transfers of a report or a time-out fail, because its state must be recorded in any case. Every write replaces
the version that was read, so of two competing claims, reports or resolutions, only the first counts.

A final state never changes. What a partner reports afterwards goes into a `FollowUp` record. These are rare, so a new
leader can read all of them.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from functools import lru_cache, partial
from itertools import product
from math import ceil

import numpy as np
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountFlag, Column
from node.ledger.records import OFFSET_BITS, TRANSFER, answered_id, reference_of
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import DAY_S, NS
from node.products.rails import terms
from node.products.rails.records.destinations import DESTINATION, Destination
from node.products.rails.terms import ACCOUNT_PREFIX, OUTGOING_KINDS
from node.service.payments import waits
from node.service.payments.history import id_of
from node.service.payments.view import LedgerView
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.storage.books.ledger_store import LedgerStore, StoredPayment

PROVIDER_REFERENCE_LENGTH_MAX, DETAIL_LENGTH_MAX = 100, 200
TOKENS_MAX, TOKEN_LENGTH_MAX, UNITS_LENGTH_MAX = 4, 40, 20
DISCOUNT_PERCENT_MAX = 25  # A discount becomes revenue, so an absurd one must not be booked.
SEARCHED_DAYS, WANTED_MAX, SEARCH_PAGE_MAX = 3, 10_000, 500
DOUBT_NS = 3 * DAY_S * NS  # how long the partner is asked about such a callback
# from PAYMENT: id_lo, id_hi, both accounts, amount_minor, first_transfer, kind, ledger, reference, answer
_PAYMENT_FIELDS = struct.Struct("<QQQQq24xIH22xI20s7xB4x")
_LEG_FIELDS = struct.Struct("<QQ64xI44x")  # from TRANSFER: id_lo, id_hi, timeout_s


class OutgoingState(StrEnum):
    RESERVED = "reserved"
    SENDING = "sending"
    ACCEPTED = "accepted"
    NEEDS_REVIEW = "needs_review"
    SETTLED = "settled"
    FAILED = "failed"


_FINAL = _SETTLED, _FAILED = OutgoingState.SETTLED, OutgoingState.FAILED
_ACCEPTED, _NEEDS_REVIEW = OutgoingState.ACCEPTED, OutgoingState.NEEDS_REVIEW
_AIRTIME = int(PaymentKind.BUY_AIRTIME)
PREPAID_KINDS = frozenset({_AIRTIME, int(PaymentKind.PAY_UTILITY)})
PUBLIC_STATES = {state: pb.State.Value(f"STATE_{state.name}") for state in OutgoingState}


class Progress(JsonRecord, frozen=True, kw_only=True):
    payment_id: str = ""  # in hexadecimal
    state: OutgoingState = OutgoingState.RESERVED
    send_time_ns: int = 0  # when the intent to send was written; 0 before that
    provider_reference: str = ""
    detail: str = ""
    memo: str = ""
    discount_minor: int = 0
    tokens: tuple[str, ...] = ()  # rules/booking.py hands them to the payer
    units: str = ""
    claim_id: str | UnsetType = UNSET  # of the call that wrote the intent; a report of a new state drops it

    @property
    def is_final(self) -> bool:
        return self.state in _FINAL


class FollowUp(JsonRecord, frozen=True, kw_only=True):
    payment_id: str = ""
    is_open: bool = False  # a refund or a review is outstanding
    is_reversed: bool = False
    is_refunded: bool = False  # the node has booked the reversal
    is_contradicted: bool = False  # the partner reported the opposite of the final state
    detail: str = ""


_NO_FOLLOW_UP = FollowUp()
# Both are keyed by `Outgoing.key`.
PROGRESS = RecordType("outgoing-payment", TEXT_KEY, versioned_json(Progress), is_finished=lambda one: one.is_final)
FOLLOW_UP = RecordType("outgoing-follow-up", TEXT_KEY, versioned_json(FollowUp))


class Outgoing(Struct, frozen=True, gc=False):
    """The facts of an outgoing payment that never change."""

    payment_id: int  # as the payer knows it
    stored_id: int  # differs from `payment_id` after a step-up challenge
    key: str  # account/day/reference, so that a partner's payments of one day lie together
    position: int
    reference: int  # of the first leg
    leg_ids: tuple[int, ...]
    partner: str
    payer_account: int
    partner_account: int
    recipient: str
    amount_minor: int
    currency: str
    create_time_ns: int
    kind: int
    receipt: str = ""  # These three keep their defaults for airtime.
    destination: Destination | None = None
    wait_s: int = 0

    @property
    def name(self) -> str:
        """How logs and the job's status refer to the payment."""
        return f"payment {self.payment_id:032x}"


def day_prefix(partner_account: int, day: datetime) -> str:
    return f"{partner_account}/{day:%Y%m%d}/"


@lru_cache(maxsize=256)
def _prefix_of_day(partner_account: int, day: int) -> str:
    return day_prefix(partner_account, datetime.fromtimestamp(day * DAY_S, UTC))


def _key(partner_account: int, timestamp_ns: int, reference: int) -> str:
    return f"{_prefix_of_day(partner_account, timestamp_ns // (DAY_S * NS))}{reference:016x}"


def key_of(stored: StoredPayment) -> str:
    reference = reference_of(stored.position, int(stored.record["first_transfer"]))
    return _key(int(stored.record["payee_account"]), stored.timestamp_ns, reference)


def find_outgoing(view: LedgerView, payment_id: int) -> Outgoing | None:
    """Return the outgoing payment with this ID, or None if the ID belongs to no such payment."""
    stored = view.history.payment(payment_id)
    if stored is not None and int(stored.record["status"]) == PaymentStatus.PAYMENT_CHALLENGED:
        stored = view.history.payment(answered_id(payment_id))
    return outgoing_of(view.store, stored) if stored is not None else None


def outgoing_of(store: LedgerStore, stored: StoredPayment) -> Outgoing | None:
    if not is_outgoing(stored):
        return None
    place = reference_of(stored.position, stored.offset)
    record, legs = stored.record.tobytes(), stored.transfers.tobytes()
    return outgoing_from(store, record, legs, place, stored.timestamp_ns, partial(partner_name, store))


def partner_name(store: LedgerStore, account: int) -> str:
    profile = store.stored_profile(account)
    handles = (value for key, value in (profile.handles if profile is not None else ()) if key == "system")
    return next(handles, "").partition(f"/{ACCOUNT_PREFIX}")[2]


def outgoing_from(
    store: LedgerStore, record: bytes, legs: bytes, place: int, time_ns: int, partner_of: Callable[[int], str]
) -> Outgoing | None:
    """Describe a reserved payment whose record has the log reference `place`. Return None if no partner gets it."""
    low, high, payer, account, amount_minor, first, kind, ledger, text, answer = _PAYMENT_FIELDS.unpack(record)
    if kind not in OUTGOING_KINDS or _LEG_FIELDS.unpack_from(legs)[-1]:
        return None
    stored_id, (position, offset) = high << 64 | low, divmod(place, 1 << OFFSET_BITS)
    reference = reference_of(position, first)
    payment = Outgoing(
        payment_id=answered_id(stored_id) if answer else stored_id,
        stored_id=stored_id,
        key=_key(account, time_ns, reference),
        leg_ids=tuple([high << 64 | low for low, high, _ in _LEG_FIELDS.iter_unpack(legs)]),
        position=position,
        reference=reference,
        partner=partner_of(account),
        payer_account=payer,
        partner_account=account,
        recipient=text.rstrip(b"\0").decode(errors="replace"),
        amount_minor=amount_minor,
        currency=BY_NUMBER[ledger].letters,
        create_time_ns=time_ns,
        kind=kind,
    )
    if kind == _AIRTIME:
        return payment
    if (destination := DESTINATION.read(store, stored_id)) is None:
        raise LookupError(f"the destination of the outgoing payment {stored_id:032x} is not in the ledger")
    receipt = store.receipts.of(position, offset, time_ns, ledger)
    wait_s = waits.wait_s_of(np.frombuffer(legs, TRANSFER))
    return replace(payment, recipient=destination.account, receipt=receipt, destination=destination, wait_s=wait_s)


def is_taken_back(view: LedgerView, stored: StoredPayment) -> bool:
    """Return whether the partner has reversed or contradicted the payment, even if no refund is booked yet."""
    payment = find_outgoing(view, id_of(stored))
    return payment is not None and FOLLOW_UP.read(view.store, payment.key) is not None


def is_refunded(view: LedgerView, payment_id: int) -> bool:
    """Return whether the partner reversed this payment after settling it, and the refund has been booked."""
    payment = find_outgoing(view, payment_id)
    return payment is not None and FOLLOW_UP.read_or_empty(view.store, payment.key).is_refunded


def is_outgoing(stored: StoredPayment) -> bool:
    """The simulated provider's purchases have the same status, but their reservations have a time-out."""
    record = stored.record
    if int(record["kind"]) not in OUTGOING_KINDS or int(record["status"]) != PaymentStatus.PROVIDER_HAS_NOT_ANSWERED:
        return False
    return len(stored.legs) > 0 and not int(stored.legs["status"][0]) and not int(stored.transfers["timeout_s"][0])


class Standing(Struct, frozen=True, gc=False):
    """The applied state of an outgoing payment at one moment. `standing_of` derives its flags."""

    payment: Outgoing
    progress: Progress
    version: int  # of the progress record
    follow_up: FollowUp
    is_reserved: bool  # the ledger still holds the reservation
    may_have_left: bool  # the partner may have received the request
    due_ns: int  # the end of its wait, or else its creation; delays count from then
    is_refund_automatic: bool  # the partner has reversed it, and the node is to book the refund
    may_be_sent: bool
    is_pending: bool
    needs_review: bool
    needs_booking: bool

    def is_waiting(self, now_ns: int) -> bool:
        return self.payment.wait_s > 0 and now_ns < self.due_ns and self.may_be_sent

    @property
    def public_state(self) -> pb.State.ValueType:
        return pb.STATE_REVERSED if self.follow_up.is_reversed else PUBLIC_STATES[self.progress.state]


def standing_of(store: LedgerStore, payment: Outgoing, transaction: Transaction | None = None) -> Standing:
    """Read a payment's state. Pass the transaction that is to change it, because another thread applies entries."""
    if transaction is not None:
        progress, version = transaction.read(PROGRESS, payment.key), transaction.version(PROGRESS, payment.key)
    else:
        stored = PROGRESS.newest(store, payment.key)
        progress, version = (None, 0) if stored is None else (stored.value, stored.version)
    progress = progress or Progress(payment_id=f"{payment.payment_id:032x}")
    is_final = progress.state in _FINAL
    follow_up = FOLLOW_UP.read_or_empty(store, payment.key) if is_final else _NO_FOLLOW_UP
    is_automatic = follow_up.is_open and may_refund(store, payment, follow_up)
    due_ns = payment.create_time_ns
    if payment.wait_s:
        due_ns = waits.unless_released(store, payment.stored_id, due_ns + payment.wait_s * NS)
    is_reserved = not store.pending_end(payment.reference)
    # A restored backup lacks whatever was sent after the backup was taken.
    may_have_left = progress.send_time_ns > 0 or payment.position < store.generation.position
    return Standing(
        payment, progress, version, follow_up, is_reserved, may_have_left, due_ns, is_automatic,
        may_be_sent=is_reserved and not may_have_left and not is_final,
        is_pending=is_reserved or follow_up.is_open,
        needs_review=progress.state is _NEEDS_REVIEW or follow_up.is_open,
        needs_booking=is_final if is_reserved else is_automatic,
    )  # fmt: skip


def new_standings(store: LedgerStore, payments: Sequence[Outgoing]) -> list[Standing | None]:
    """Do `standing_of` with two look-ups for the payments that are only reserved and due. The others get None."""
    versions = store.current_versions(PROGRESS.name, [one.key for one in payments])
    ended, restore = store.ended_among([one.reference for one in payments]), store.generation.position
    return [
        None if version or one.wait_s or one.reference in ended or one.position < restore else Standing(
            one, Progress(payment_id=f"{one.payment_id:032x}"), 0, _NO_FOLLOW_UP, is_reserved=True, may_have_left=False,
            due_ns=one.create_time_ns, is_refund_automatic=False, may_be_sent=True, is_pending=True, needs_review=False,
            needs_booking=False,
        )
        for one, version in zip(payments, versions, strict=True)
    ]  # fmt: skip


def advanced(before: Standing, progress: Progress) -> Standing:
    """Return what `standing_of` will read once an open payment's next progress is written, and booked if final."""
    is_open, has_left = progress.state not in _FINAL, before.may_have_left or progress.send_time_ns > 0
    return replace(
        before, progress=progress, version=before.version + 1, is_reserved=is_open, is_pending=is_open,
        may_have_left=has_left, may_be_sent=is_open and not has_left, needs_review=progress.state is _NEEDS_REVIEW,
    )  # fmt: skip


def may_refund(store: LedgerStore, payment: Outgoing, follow_up: FollowUp) -> bool:
    """Return whether the node refunds an open follow-up. After a contradiction, staff may have done so by hand."""
    flags = store.columns[[payment.payer_account, payment.partner_account], Column.FLAGS]
    return not follow_up.is_contradicted and not (flags & AccountFlag.CLOSED).any()


def after_report(payment: Outgoing, progress: Progress, report: pb.Report) -> Progress:
    """Return the progress of a payment that has not ended, after a report. A repeated report changes nothing."""
    state, outcome, is_incomplete = progress.state, report.outcome, report.is_incomplete
    if outcome == pb.OUTCOME_SETTLED:
        state = _SETTLED
    elif outcome in (pb.OUTCOME_FAILED, pb.OUTCOME_REVERSED):
        state = _FAILED
    elif is_incomplete:
        state = _NEEDS_REVIEW
    elif outcome == pb.OUTCOME_ACCEPTED and state is not _NEEDS_REVIEW:
        state = _ACCEPTED
    # Later messages in one state are not stored, because each new version outdates a proposed resolution.
    takes_detail = state is not progress.state or (not progress.detail and state is not _NEEDS_REVIEW)
    return replace(
        progress,
        state=state,
        claim_id=progress.claim_id if state is progress.state else UNSET,
        provider_reference=progress.provider_reference or provider_reference_of(report.provider_reference),
        detail=printable(report.detail, DETAIL_LENGTH_MAX) if takes_detail or is_incomplete else progress.detail,
        memo=progress.memo or (report.memo and printable(report.memo, PROVIDER_REFERENCE_LENGTH_MAX)),
        discount_minor=progress.discount_minor or _discount_minor(payment, report),
        tokens=tokens_of(report) if state is _SETTLED else (),
        units=printable(report.units, UNITS_LENGTH_MAX) if state is _SETTLED else "",
    )


def _discount_minor(payment: Outgoing, report: pb.Report) -> int:
    is_plausible = 0 < 100 * (discount_minor := report.discount_minor) <= DISCOUNT_PERCENT_MAX * payment.amount_minor
    return discount_minor if is_plausible and payment.kind in PREPAID_KINDS else 0


def tokens_of(report: pb.Report) -> tuple[str, ...]:
    if report.outcome != pb.OUTCOME_SETTLED or not report.tokens:
        return ()
    return tuple(filter(None, (printable(one, TOKEN_LENGTH_MAX) for one in report.tokens[:TOKENS_MAX])))


def after_late_report(progress: Progress, follow_up: FollowUp, report: pb.Report) -> FollowUp:
    """Return the follow-up of a payment that has ended, after a report. Only a reversal leads to a refund."""
    is_settled = progress.state is OutgoingState.SETTLED
    is_reversal = is_settled and report.outcome == pb.OUTCOME_REVERSED
    is_opposite = report.outcome == (pb.OUTCOME_FAILED if is_settled else pb.OUTCOME_SETTLED)
    is_opposite |= report.is_incomplete and not is_settled
    if follow_up.is_reversed or not (is_reversal or (is_opposite and not follow_up.is_contradicted)):
        return follow_up
    return FollowUp(
        payment_id=progress.payment_id,
        is_open=True,
        is_reversed=is_reversal,
        is_contradicted=follow_up.is_contradicted or is_opposite,
        detail=printable(report.detail, DETAIL_LENGTH_MAX),
    )


def provider_reference_of(text: str) -> str:
    return printable(text, PROVIDER_REFERENCE_LENGTH_MAX)


def printable(text: str, length_max: int) -> str:
    """Shorten a partner's text and remove control characters. Refusing the report would lose its outcome."""
    text = text[:length_max]
    return text if text.isprintable() else "".join(filter(str.isprintable, text))


class PaymentLink(JsonRecord, frozen=True, kw_only=True):
    """Finds a payment that has ended by the partner's reference, which is all that some callbacks contain.

    A refunded payment gets an index record, so a late delivery finds it at any time. Settled payments are too many for
    that. If a callback denies a delivery, the leader searches the partner's recent payments instead.

    A callback that contradicts how a payment ended is stored, so that a new leader also asks the partner about it.
    """

    payment_id: str = ""  # in hexadecimal


REFUNDED = RecordType("outgoing-reference", TEXT_KEY, versioned_json(PaymentLink), is_finished=always)
DOUBTED = RecordType("outgoing-doubt", TEXT_KEY, versioned_json(PaymentLink), is_finished=always)  # by day and payment


def _reference_key(partner: str, reference: str) -> str:
    return hashlib.blake2b(f"{partner}/{reference}".encode(), digest_size=16).hexdigest()


def _utc_day(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // NS, UTC):%Y%m%d}"


def needs_index(progress: Progress) -> bool:
    return progress.state is OutgoingState.FAILED and bool(progress.provider_reference)


def keep_reference(transaction: Transaction, payment: Outgoing, final: Progress) -> None:
    """Index a refunded payment, unless the partner has used its reference before."""
    if needs_index(final):
        key = _reference_key(payment.partner, final.provider_reference)
        if not transaction.version(REFUNDED, key):
            transaction.put(REFUNDED, key, PaymentLink(payment_id=final.payment_id))


def find_refunded(view: LedgerView, partner: str, reference: str) -> Outgoing | None:
    found = REFUNDED.read(view.store, _reference_key(partner, reference)) if reference else None
    return find_outgoing(view, int(found.payment_id, 16)) if found is not None else None


def is_doubted(progress: Progress, *, denies_delivery: bool) -> bool:
    """Return whether a callback contradicts the payment's end, or staff could end the payment before the query."""
    opposite = OutgoingState.SETTLED if denies_delivery else OutgoingState.FAILED
    return progress.state in (opposite, OutgoingState.NEEDS_REVIEW)


def store_recheck(transaction: Transaction, payment: Outgoing) -> None:
    """Write at most one record a day for a payment, because anybody can forge a callback."""
    link = PaymentLink(payment_id=f"{payment.payment_id:032x}")
    transaction.put_if_changed(DOUBTED, f"{_utc_day(transaction.now_ns)}/{link.payment_id}", link)


def recent_doubts(view: LedgerView) -> dict[int, int]:
    """Return until when to ask about each doubted payment, by its ID."""
    pages = DOUBTED.pages(view.store, _utc_day(view.time_ns() - DOUBT_NS))
    return {int(one.value.payment_id, 16): one.timestamp_ns + DOUBT_NS for page in pages for one in page}


class SettledSearch:
    """Looks for all wanted references in one pass, a page in each step, so that forged callbacks cost little."""

    def __init__(self, view: LedgerView) -> None:
        self._view, self._wanted = view, set[tuple[str, str]]()
        self._pass: Iterator[list[Outgoing]] = iter(())

    def want(self, partner: str, reference: str) -> None:
        if len(self._wanted) < WANTED_MAX:
            self._wanted.add((partner, reference))

    def step(self) -> list[Outgoing]:
        """Return the wanted payments of the next page."""
        if (found := next(self._pass, None)) is None and self._wanted:
            self._pass, self._wanted = self._pages(self._wanted), set()
            found = next(self._pass, None)
        return found or []

    def _pages(self, wanted: set[tuple[str, str]]) -> Iterator[list[Outgoing]]:
        view, today = self._view, datetime.fromtimestamp(self._view.time_ns() // 10**9, UTC)
        partners = sorted({name for name, _ in wanted})
        # A payment's key has the day on which it was made, which precedes its wait.
        settings = view.protection.by_ledger(view.time_ns()).values()
        wait_h = max((max(one.wait_h, one.reported_wait_h) for one in settings), default=0)
        days = range(SEARCHED_DAYS + ceil(wait_h / 24))
        for ago, partner, currency in product(days, partners, view.store.currencies):
            account = terms.partner_account(view.store, currency.letters, partner)
            after_key = prefix = day_prefix(account, today - timedelta(days=ago))
            while account and wanted and (page := PROGRESS.page(view.store, after_key, SEARCH_PAGE_MAX, f"{prefix}g")):
                ids = {(partner, one.provider_reference): one.payment_id for one in (each.value for each in page)}
                found = [find_outgoing(view, int(ids[name], 16)) for name in ids if name in wanted]
                wanted.difference_update(ids)
                after_key = page[-1].key
                yield [one for one in found if one is not None]
