"""Matches a partner's statement with our entries, and records the mismatches in the ledger.

Lines match by our payment ID or by the partner's reference, never by amount or by recipient. Each side's amounts are
summed for each payment and day. A payment that the two sides booked on different days is thus recorded too, and its
days cancel out, in whichever order their statements arrive.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import date, timedelta
from typing import NamedTuple

from kibubu.rails.v1 import reconciliation_pb2 as pb

from kibubu_client.country_clock import clock_of
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.calls import Caller, all_items, ask_leader
from kibubu_shared.admin.partner_days import entry_pages, outgoing_on
from kibubu_shared.admin.reconciliation.statement import OUR_ID, Line

MISMATCHES_IN_CALL_MAX = 200
USUAL_DIFFERENCES_MAX = 1_000  # More suggest the wrong file, partner or period.
_OUT, _OUT_BY_REFERENCE, _IN = "o", "r", "i"  # A payment's key is one of these, followed by its identifier.


class Reconciled(NamedTuple):
    first_day: date
    last_day: date
    matched: int  # payments on which both sides agree
    differences: list[pb.Difference]  # all of the partner's open ones


class _Books:
    """Our entries of a period."""

    def __init__(self, caller: Caller, period: pb.Period) -> None:
        self.amounts, self.read_time_ns = Counter[tuple[str, date]](), 0
        self.references: dict[str, str] = {}  # of outgoing payments, by key
        self.incoming_ids: dict[str, str] = {}  # by key
        clock = clock_of(period.currency)
        for page in entry_pages(caller, period):
            self.read_time_ns = self.read_time_ns or page.read_time_ns
            for entry in (one for one in page.entries if one.payment_id):
                key = _key(entry)
                self.amounts[key, clock.date_of(entry.time_ns)] += entry.amount_minor
                if entry.is_incoming:
                    self.incoming_ids[key] = entry.payment_id
                else:
                    self.references[key] = entry.reference


def _key(one: Line | pb.PartnerEntry | pb.Mismatch) -> str:
    if one.is_incoming:
        return _IN + one.reference
    return _OUT + one.payment_id if one.payment_id else _OUT_BY_REFERENCE + one.reference


def source_of(name: str, data: bytes) -> str:
    """Describe a statement's file for the approver and the auditor."""
    return f"{''.join(filter(str.isprintable, name))[:120]} (SHA-256 {hashlib.sha256(data).hexdigest()})"


def differences(caller: Caller, currency: str, partner: str = "", closed_since_day: str = "") -> list[pb.Difference]:
    """Return the open differences, oldest first."""
    request = pb.ListDifferencesRequest(currency=currency, partner=partner, closed_since_day=closed_since_day)
    return sorted(all_items(caller, request, "differences"), key=lambda one: [each.day for each in one.mismatch.days])


def reconcile(
    caller: Caller, partner: str, currency: str, lines: Sequence[Line], source: str,
    first_day: date | None = None, last_day: date | None = None, *, accept_unusual: bool = False,
) -> Reconciled:  # fmt: skip
    """Compare a statement with our books, in place of any earlier statement of its days. Raises KibubuError.

    The period defaults to that of the lines. If the call is interrupted, repeat it.
    """
    first_day, last_day = _checked_days(lines, first_day, last_day)
    period = pb.Period(partner=partner, currency=currency, first_day=str(first_day), last_day=str(last_day))
    books = _Books(caller, period)
    recorded = [one.mismatch for one in differences(caller, currency, partner, period.first_day)]
    keys = _keys_of(caller, period, lines, books, recorded)
    theirs = Counter[tuple[str, date]]()
    for key, line in zip(keys, lines, strict=True):
        theirs[key, line.day] += line.amount_minor
    # After a restore, even a pending line proves that the partner has a request which we must not send again.
    partners = ask_leader(caller, pb.ListReconciledDaysRequest(currency=currency)).partners
    lost_days = {date.fromisoformat(day) for one in partners if one.partner == partner for day in one.lost_days}
    mismatches = _mismatches(books, theirs, lost_days)
    for key, line in zip(keys, lines, strict=True):
        if (one := mismatches.get(key)) is not None:
            one.reference, one.party = one.reference or line.reference, one.party or line.party
    differing = {key for key, one in mismatches.items() if sum(day.theirs_minor - day.ours_minor for day in one.days)}
    if len(differing) > USUAL_DIFFERENCES_MAX and not (accept_unusual or lost_days):
        raise InvalidRequestError(
            f"statement: {len(differing):,} payments differ, so nothing was recorded. Check the partner, the period "
            "and the columns. If they are right, import it again and accept the unusual result."
        )
    outdated = [
        pb.Mismatch(is_incoming=one.is_incoming, payment_id=one.payment_id, reference=one.reference)
        for one in recorded
        if _key(one) not in mismatches and any(period.first_day <= each.day <= period.last_day for each in one.days)
    ]
    for request in _requests([*outdated, *mismatches.values()], source):
        request.period.CopyFrom(period)
        request.read_time_ns = books.read_time_ns
        ask_leader(caller, request)
    matched = len({key for key, _ in books.amounts} - differing)
    return Reconciled(first_day, last_day, matched, differences(caller, currency, partner))


def _checked_days(lines: Sequence[Line], first_day: date | None, last_day: date | None) -> tuple[date, date]:
    if not lines and not (first_day and last_day):
        raise InvalidRequestError("statement: has no payments, so give its first and its last day")
    first_day, last_day = first_day or min(one.day for one in lines), last_day or max(one.day for one in lines)
    for line in lines:
        if not first_day <= line.day <= last_day:
            raise InvalidRequestError(f"line {line.number}: {line.day} must be from {first_day} to {last_day}")
    return first_day, last_day


def _keys_of(
    caller: Caller, period: pb.Period, lines: Sequence[Line], books: _Books, recorded: list[pb.Mismatch]
) -> list[str]:
    """Return each line's key. A line with only the partner's reference gets that of our payment, if there is one."""
    keys = [*map(_key, lines)]
    if not any(key[0] == _OUT_BY_REFERENCE for key in keys):
        return keys
    known = {one.reference: _key(one) for one in recorded if one.payment_id and not one.is_incoming}
    known.update((reference, key) for key, reference in books.references.items())
    ids = set(known.values()).union(books.references)  # A bank's only reference may be our ID.
    unknown = [one for one in lines if one.amount_minor and not (one.is_incoming or one.payment_id)]
    # Such a payment may be pending, refunded, or booked on another day.
    for days_before in (0, 1):
        unknown = [one for one in unknown if one.reference not in known and _as_id(one.reference) not in ids]
        for day in {one.day - timedelta(days_before) for one in unknown}:
            for made in outgoing_on(caller, period.partner, period.currency, day):
                known.setdefault(made.provider_reference, _OUT + made.payment_id.hex())
    known.pop("", None)
    for at, key in enumerate(keys):
        if key[0] == _OUT_BY_REFERENCE:
            keys[at] = known.get(key[1:]) or _as_id(key[1:]) or key
    return keys


def _as_id(reference: str) -> str:
    """Return the key of a reference that has the form of our ID, or "". An FSPIOP transfer ID is only a hash of it."""
    return _OUT + found[1].lower() if (found := OUR_ID.fullmatch(reference)) else ""


def _mismatches(books: _Books, theirs: Counter[tuple[str, date]], lost_days: set[date]) -> dict[str, pb.Mismatch]:
    ours, found = books.amounts, dict[str, pb.Mismatch]()
    differing = {pair for side in (ours, theirs) for pair in side if ours[pair] != theirs[pair]}
    lost = (pair for pair in theirs if pair[1] in lost_days and pair not in ours)
    differing.update((key, day) for key, day in lost if key[0] != _IN and key[1:])
    for key, day in sorted(differing):
        if key not in found:
            found[key] = pb.Mismatch(
                is_incoming=key[0] == _IN,
                payment_id=key[1:] if key[0] == _OUT else books.incoming_ids.get(key, ""),
                reference=books.references.get(key, "") if key[0] == _OUT else key[1:],
            )
        found[key].days.add(day=str(day), ours_minor=ours[key, day], theirs_minor=theirs[key, day])
    return found


def _requests(mismatches: list[pb.Mismatch], source: str) -> Iterator[pb.RecordStatementRequest]:
    for first in range(0, len(mismatches), MISMATCHES_IN_CALL_MAX):
        yield pb.RecordStatementRequest(mismatches=mismatches[first : first + MISMATCHES_IN_CALL_MAX])
    yield pb.RecordStatementRequest(source=source)
