"""This module implements the journeys that grant and cancel a mandate, account link or authorisation code.

The consent's full terms are shown above the PIN.

The lists use the ledger's consent numbers, and a number's terms never change, so no screen needs to be stored.
"""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.consents.v1 import consents_pb2 as pb

from ussd_edge.menu import journeys, menus, texts
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import AskCall, AskConsents, AskEndConsent, Asking
from ussd_edge.menu.listings import LISTED_NAME_SEPTETS_MAX
from ussd_edge.menu.marks import Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

_CODE = N_("{name} asks for a code. Whoever has it may take {amount} once, plus the fee.")
_PULL = N_("{name} may take {amount} each time without your PIN, plus the fee.")


def consent_terms(words: Words, consent: pb.PhoneConsent) -> str:
    values = {
        "name": words.name_and_number(consent.business_name, consent.business_number),
        "amount": _amount(words, consent),
        "interval": consent.terms.frequency.days or consent.terms.frequency.months,
        "payments": consent.terms.payments_max,
        "start": _day(consent.first_due_date or consent.terms.start_date),
        "end": _day(consent.terms.end_date),
        "minutes": -(-consent.terms.lifetime_s // 60),
    }
    return " ".join(words.say(sentence, **values) for sentence in _sentences(consent))


def _sentences(consent: pb.PhoneConsent) -> Iterator[str]:
    if consent.kind == pb.CONSENT_KIND_CODE:
        yield _CODE
    elif consent.terms.may_pull:
        yield _PULL
        yield from _how_often(consent)
    if consent.terms.may_read:
        yield N_("{name} may see your balance and payments.")
    if consent.terms.may_push and not consent.terms.may_pull:
        yield N_("{name} may pay into your account.")
    if consent.terms.end_date:
        yield N_("Until {end}.")
    if consent.terms.lifetime_s:
        yield N_("Valid for {minutes} min.")


def _how_often(consent: pb.PhoneConsent) -> Iterator[str]:
    every = consent.terms.frequency
    if every.days:
        yield N_("Daily from {start}.") if every.days == 1 else N_("Every {interval} days from {start}.")
    elif every.months:
        yield N_("Monthly from {start}.") if every.months == 1 else N_("Every {interval} months from {start}.")
        if consent.first_due_date:
            yield N_("Due in the last week of the month.")
    else:
        yield N_("At any time from {start}.")
    if consent.terms.payments_max:
        yield N_("Payments: at most {payments}.")


def _amount(words: Words, consent: pb.PhoneConsent) -> str:
    if not consent.terms.amount_max_minor:
        return words(N_("ANY amount"))
    amount = words.currency.text(consent.terms.amount_max_minor)
    return amount if consent.terms.is_amount_exact else words.say(N_("up to {amount}"), amount=amount)


def _day(iso_date: str) -> str:
    return "/".join(reversed(iso_date.split("-")))


JOURNEYS = (journeys.ALLOW_A_BUSINESS, journeys.END_A_CONSENT)


def view(state: MenuState) -> Asking[View]:
    answer = yield AskConsents()
    if answer.status != "ok":
        return last_view(state.words(texts.BUSY_READING), answer.status)
    is_ending = state.place.node is journeys.END_A_CONSENT
    offered = _offered(state, answer)
    if state.place.given:
        chosen = next((one for one in offered if one.number == int(state.place.given[0])), None)
        if chosen is None:
            return last_view(state.words(N_("There is no such request.")), "request_not_found")
        return _question(state, chosen, is_ending=is_ending)
    if offered:
        return state.view(*(_line(state, one) for one in offered), prompt=state.words(state.place.field.prompt))
    nothing = N_("No business has your permission.") if is_ending else N_("No business has requested permission.")
    return (yield from menus.barred(state)) or last_view(state.words(nothing), "ok")


def numbers(state: MenuState) -> Asking[list[int]]:
    return [one.number for one in _offered(state, (yield AskConsents()))]


def _offered(state: MenuState, answer: Answer) -> list[pb.PhoneConsent]:
    # An approved code stays listed, so that a customer whose session dropped can see it again with the PIN.
    is_ending = state.place.node is journeys.END_A_CONSENT
    return [one for one in answer.consents if is_ending or _is_pending(one) or one.kind == pb.CONSENT_KIND_CODE]


def _is_pending(consent: pb.PhoneConsent) -> bool:
    return consent.state == pb.CONSENT_STATE_WAITING


def _line(state: MenuState, consent: pb.PhoneConsent) -> str:
    name = state.words.name(consent.business_name, consent.business_number, LISTED_NAME_SEPTETS_MAX)
    amount = state.words.currency.plain(consent.terms.amount_max_minor) if consent.terms.amount_max_minor else ""
    label = state.words(N_("(new)")) if _is_pending(consent) else ""
    return " ".join(filter(None, (f"{consent.number}:", name, amount, label)))


def _question(state: MenuState, consent: pb.PhoneConsent, *, is_ending: bool) -> View:
    """Return the confirmation screen. The prompt is on the last page only, so that the terms are read before it."""
    words, prompt = state.words, state.words(state.place.field.prompt)
    if state.tries_left is not None:
        return state.view(words.wrong_pin(state.tries_left), prompt, outcome="pin_wrong")
    question = N_("Allow it?")
    if is_ending:
        question = N_("Decline it?") if _is_pending(consent) else N_("Cancel it?")
    return state.view(consent_terms(words, consent), words(question), prompt)


def approve(state: MenuState, pin: str) -> Asking[Mark]:
    request = pb.ApproveConsentRequest(**state.wallet, number=int(state.place.given[0]), pin=pin)
    answer = yield AskCall(request, state.step, f"consent {request.number}")
    if answer.status != "ok":
        return state.failed(answer)
    if code := answer.response_as(pb.PhoneConsentResponse).code:
        return state.end(N_("Your code is {code}. It is like cash: show it only where you pay."), code=code)
    return state.done(N_("Permission given. You can cancel it under {permission_menu}."))


def end(state: MenuState, _: str) -> Asking[Mark]:
    answer = yield AskEndConsent(int(state.place.given[0]))
    if answer.status != "ok":
        return state.failed(answer)
    return state.end(N_("Done. The business has no such permission now."))
