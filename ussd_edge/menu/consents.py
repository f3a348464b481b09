"""This module implements the journeys that grant and cancel a business's consent.

The lists use the ledger's consent numbers, and a number's terms never change, so no screen needs to be stored.
"""

from __future__ import annotations

from ussd_edge.menu import consent_texts, journeys, menus, texts
from ussd_edge.menu.answers import Answer, Consent
from ussd_edge.menu.asks import AskApproveConsent, AskConsents, AskEndConsent, Asking
from ussd_edge.menu.listings import LISTED_NAME_SEPTETS_MAX
from ussd_edge.menu.marks import Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_

JOURNEYS = (journeys.ALLOW_A_BUSINESS, journeys.END_A_CONSENT)


def view(at: MenuState) -> Asking[View]:
    answer = yield AskConsents()
    if answer.status != "ok":
        return last_view(at.words(texts.BUSY_READING), answer.status)
    is_ending = at.place.node is journeys.END_A_CONSENT
    offered = _offered(at, answer)
    if at.place.given:
        chosen = next((one for one in offered if one.number == int(at.place.given[0])), None)
        if chosen is None:
            return last_view(at.words(N_("There is no such request.")), "request_not_found")
        return _question(at, chosen, is_ending=is_ending)
    if offered:
        return at.view(*(_line(at, one) for one in offered), prompt=at.words(at.place.field.prompt))
    nothing = N_("No business has your permission.") if is_ending else N_("No business has requested permission.")
    return (yield from menus.barred(at)) or last_view(at.words(nothing), "ok")


def numbers(at: MenuState) -> Asking[list[int]]:
    return [one.number for one in _offered(at, (yield AskConsents()))]


def _offered(at: MenuState, answer: Answer) -> list[Consent]:
    # An approved code stays listed, so that a customer whose session dropped can see it again with the PIN.
    return [one for one in answer.consents if at.place.node is journeys.END_A_CONSENT or one.waits or one.is_code]


def _line(at: MenuState, consent: Consent) -> str:
    name = at.words.name(consent.name, consent.business_number, LISTED_NAME_SEPTETS_MAX)
    amount = at.words.currency.plain(consent.amount_max_minor) if consent.amount_max_minor else ""
    return " ".join(filter(None, (f"{consent.number}:", name, amount, at.words(N_("(new)")) if consent.waits else "")))


def _question(at: MenuState, consent: Consent, *, is_ending: bool) -> View:
    """Return the confirmation screen. The prompt is on the last page only, so that the terms are read before it."""
    words, prompt = at.words, at.words(at.place.field.prompt)
    if at.tries_left is not None:
        return at.view(words.wrong_pin(at.tries_left), prompt, outcome="pin_wrong")
    question = N_("Allow it?")
    if is_ending:
        question = N_("Decline it?") if consent.waits else N_("Cancel it?")
    return at.view(consent_texts.terms(words, consent), words(question), prompt)


def approve(at: MenuState, pin: str) -> Asking[Mark]:
    answer = yield AskApproveConsent(int(at.place.given[0]), pin, at.step)
    if answer.status != "ok":
        return at.failed(answer)
    if answer.secret:
        return at.end(N_("Your code is {code}. It is like cash: show it only where you pay."), code=answer.secret)
    return at.done(N_("Permission given. You can cancel it under {permission_menu}."))


def end(at: MenuState, _: str) -> Asking[Mark]:
    answer = yield AskEndConsent(int(at.place.given[0]))
    return at.end(N_("Done. The business has no such permission now.")) if answer.status == "ok" else at.failed(answer)
