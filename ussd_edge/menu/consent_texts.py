"""This module writes the full terms of a mandate, account link or authorisation code, to be shown above the PIN."""

from __future__ import annotations

from collections.abc import Iterator

from ussd_edge.menu.answers import Consent
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

_CODE = N_("{name} asks for a code. Whoever has it may take {amount} once, plus the fee.")
_PULL = N_("{name} may take {amount} each time without your PIN, plus the fee.")


def terms(words: Words, consent: Consent) -> str:
    values = {
        "name": words.name_and_number(consent.name, consent.business_number),
        "amount": _amount(words, consent),
        "interval": consent.every_days or consent.every_months,
        "payments": consent.payments_max,
        "start": _day(consent.first_due_date or consent.start_date),
        "end": _day(consent.end_date),
        "minutes": -(-consent.lifetime_s // 60),
    }
    return " ".join(words.say(sentence, **values) for sentence in _sentences(consent))


def _sentences(consent: Consent) -> Iterator[str]:
    if consent.is_code:
        yield _CODE
    elif consent.may_pull:
        yield _PULL
        yield from _how_often(consent)
    if consent.may_read:
        yield N_("{name} may see your balance and payments.")
    if consent.may_push and not consent.may_pull:
        yield N_("{name} may pay into your account.")
    if consent.end_date:
        yield N_("Until {end}.")
    if consent.lifetime_s:
        yield N_("Valid for {minutes} min.")


def _how_often(consent: Consent) -> Iterator[str]:
    if consent.every_days:
        yield N_("Daily from {start}.") if consent.every_days == 1 else N_("Every {interval} days from {start}.")
    elif consent.every_months:
        yield N_("Monthly from {start}.") if consent.every_months == 1 else N_("Every {interval} months from {start}.")
        if consent.first_due_date:
            yield N_("Due in the last week of the month.")
    else:
        yield N_("At any time from {start}.")
    if consent.payments_max:
        yield N_("Payments: at most {payments}.")


def _amount(words: Words, consent: Consent) -> str:
    if not consent.amount_max_minor:
        return words(N_("ANY amount"))
    amount = words.currency.text(consent.amount_max_minor)
    return amount if consent.is_amount_exact else words.say(N_("up to {amount}"), amount=amount)


def _day(iso_date: str) -> str:
    return "/".join(reversed(iso_date.split("-")))
