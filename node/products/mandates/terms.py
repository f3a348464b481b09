"""Validates and compares the terms of consents, and calculates when a mandate's payment is due."""

from __future__ import annotations

import calendar
from collections.abc import Collection
from datetime import date, timedelta

from kibubu.business.v1.common_pb2 import REASON_INVALID
from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.consents.v1.consents_pb2 import Terms

from node.service.limits import CODE_LIFETIME_S_DEFAULT, CONSENT_LIFETIME_S_MAX, EVERY_DAYS_MAX, EVERY_MONTHS_MAX
from node.service.operations.payment_orders import read_day
from node.service.operations.refusals import RefusedError

_FRIDAY = 5


def completed(kind: int, given: Terms, today: date) -> Terms:
    """Return the terms with the defaults that the kind of consent implies. Raise RefusedError if they are invalid."""
    terms = Terms()
    terms.CopyFrom(given)
    if not terms.frequency.ByteSize():
        terms.ClearField("frequency")  # so that equal terms compare equal
    terms.start_date = read_day(terms.start_date, "start_date") or today.isoformat()
    terms.end_date = read_day(terms.end_date, "end_date")
    if kind != pb.CONSENT_KIND_LINK:
        terms.may_pull, terms.may_push, terms.may_read = True, False, False
    if kind == pb.CONSENT_KIND_CODE:
        terms.payments_max, terms.lifetime_s = 1, terms.lifetime_s or CODE_LIFETIME_S_DEFAULT
    _check(terms, today)
    return terms


def changed(old: Terms, new: Terms, names: Collection[str]) -> Terms:
    fields = Terms.DESCRIPTOR.fields_by_name
    if not all(name in fields for name in names):
        raise RefusedError(REASON_INVALID, "changed_terms", f"may contain only {', '.join(fields)}")
    return Terms(**{name: getattr(new if name in names else old, name) for name in fields})


def _check(terms: Terms, today: date) -> None:
    every = terms.frequency
    if terms.amount_max_minor < 0 or (terms.is_amount_exact and not terms.amount_max_minor):
        raise RefusedError(REASON_INVALID, "amount_max_minor", "must be more than 0")
    if terms.end_date and terms.end_date < max(terms.start_date, today.isoformat()):
        raise RefusedError(REASON_INVALID, "end_date", "must not be in the past or before the start date")
    if terms.lifetime_s > CONSENT_LIFETIME_S_MAX:
        raise RefusedError(REASON_INVALID, "lifetime_s", f"must be at most {CONSENT_LIFETIME_S_MAX} seconds")
    if every.days > EVERY_DAYS_MAX or every.months > EVERY_MONTHS_MAX or (every.days and every.months):
        rule = f"must be at most {EVERY_DAYS_MAX} days or at most {EVERY_MONTHS_MAX} months"
        raise RefusedError(REASON_INVALID, "frequency", rule)
    if every.due_day not in pb.DueDay.values() or (every.due_day and not every.months):
        rule = "a due day must be one of the supported values, and requires a frequency in months"
        raise RefusedError(REASON_INVALID, "frequency", rule)
    if not (terms.may_pull or terms.may_push or terms.may_read):
        rule = "must allow at least one of debiting, crediting and reading the account"
        raise RefusedError(REASON_INVALID, "terms", rule)


def allows_more(new: Terms, old: Terms) -> bool:
    """Return whether the new terms allow anything that the old ones do not.

    Any change of start date or frequency counts, because it may bring the next due date forward.
    """
    bounds = ((getattr(new, name), getattr(old, name)) for name in ("amount_max_minor", "payments_max", "lifetime_s"))
    return (
        any(before and not 0 < after <= before for after, before in bounds)
        or bool(old.end_date and not "" < new.end_date <= old.end_date)
        or (old.is_amount_exact and (not new.is_amount_exact or new.amount_max_minor != old.amount_max_minor))
        or (new.start_date, new.frequency) != (old.start_date, old.frequency)
        or any(getattr(new, right) > getattr(old, right) for right in ("may_pull", "may_push", "may_read"))
    )


def last_due_day(terms: Terms, today: date) -> date | None:
    """Return the latest due date up to today of terms that have a frequency, or None before the first due date."""
    start, every = date.fromisoformat(terms.start_date), terms.frequency
    if every.days:
        due = today - timedelta((today - start).days % every.days)
    else:
        months = (today.year - start.year) * 12 + today.month - start.month
        months -= months % every.months
        due = _due_day(start, months, every.due_day)
        if due > today:
            due = _due_day(start, months - every.months, every.due_day)
    return due if due >= start else None


def first_due_date(terms: Terms) -> str:
    """Return the first due date of terms that name a due day, such as the last Friday. Otherwise return ""."""
    if not terms.frequency.due_day:
        return ""
    start, every = date.fromisoformat(terms.start_date), terms.frequency
    due = _due_day(start, 0, every.due_day)
    return (due if due >= start else _due_day(start, every.months, every.due_day)).isoformat()


def _due_day(start: date, months_later: int, due_day: int) -> date:
    year, month = divmod(start.year * 12 + start.month - 1 + months_later, 12)
    last = date(year, month + 1, calendar.monthrange(year, month + 1)[1])
    match due_day:
        case pb.DUE_DAY_UNSPECIFIED:
            return last.replace(day=min(start.day, last.day))
        case pb.DUE_DAY_LAST:
            return last
        case pb.DUE_DAY_LAST_WORKING:
            return last - timedelta(max(last.isoweekday() - _FRIDAY, 0))
    return last - timedelta((last.isoweekday() - due_day) % 7)
