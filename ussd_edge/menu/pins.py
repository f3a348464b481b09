"""This module implements setting a new PIN. The old PIN or the ID number gets a permit from the ledger, and the new PIN
is then entered twice.

Only a keyed hash of it is kept between the two entries.
"""

from __future__ import annotations

from ussd_edge.menu import fields, journeys, texts
from ussd_edge.menu.answers import NOT_APPLIED, Answer
from ussd_edge.menu.asks import (
    AskCancel,
    AskChangePin,
    AskCheckId,
    AskCheckPin,
    AskDigest,
    Asking,
    AskProfile,
    AskSetPin,
)
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_

CANCEL = "1"
RESET_BARRED_DAYS = 30  # how long the ledger refuses a self-service reset after one was cancelled
MUST_CHANGE = ("pin_is_temporary", "payer_dormant")
CHOOSE = N_("Choose your own PIN now.")
_OF_NEW_PIN = ("new_pin_too_easy", "new_pin_is_the_old_one")
_OPENED = N_("Your account is open. Keep your PIN secret. Deposit cash at any agent.")
_PIN_DIGITS = 4


def change(at: MenuState, typed: str) -> Asking[Mark]:
    old, new = typed[:_PIN_DIGITS], typed[_PIN_DIGITS : 2 * _PIN_DIGITS]
    notice = ""
    if new:
        answer = yield AskChangePin(old, new, at.step)
        if answer.status not in _OF_NEW_PIN:
            return at.done(texts.PIN_CHANGED) if answer.status == "ok" else at.failed(answer)
        notice = refused(at.words, answer)
    answer = yield AskCheckPin(old, at.step)
    if answer.status == NOT_APPLIED:  # a node of an earlier release issues no permits
        return InputResult(notice or at.words(N_("Enter old PIN, then new PIN twice (12 digits).")), at.accepted)
    return (
        InputResult(notice, at.accepted, answer.permit) if answer.status == "ok" else at.failed(answer, changes=False)
    )


def change_here(at: MenuState, pin: str) -> Asking[InputResult | None]:
    """Start a PIN change within a journey, for a correct PIN that must be replaced first.

    The journey continues afterwards. Returns None if the ledger issues no permit.
    """
    answer = yield AskCheckPin(pin, at.step)
    if answer.status != "ok":
        return None
    unpaid = at.words(texts.NOT_PAID) if at.order() else ""
    return InputResult(f"{unpaid} {at.words(CHOOSE)}".strip(), at.accepted, answer.permit)


def by_id(at: MenuState, id_number: str) -> Asking[Mark]:
    answer = yield AskCheckId(id_number, at.step)
    if answer.status in ("id_number_malformed", "id_number_wrong"):
        return InputResult(refused(at.words, answer), at.accepted)
    return InputResult(at.words(CHOOSE), at.accepted, answer.permit) if answer.status == "ok" else at.failed(answer)


def first_by_id(at: MenuState, text: str) -> Asking[Mark]:
    """Handle an ID number typed at the first screen, which only a customer registered by an agent is asked for."""
    if (yield AskProfile()).profile.is_first_pin_due:
        return (yield from by_id(at, text))
    return InputResult(at.words(texts.NOT_A_CHOICE))


def cancel(at: MenuState, _: str) -> Asking[Mark]:
    answer = yield AskCancel(at.step)
    return at.end(N_("Cancelled. Questions? {care}")) if answer.status == "ok" else at.failed(answer)


def view_forgotten(at: MenuState) -> Asking[View]:
    words, profile = at.words, (yield AskProfile()).profile
    prompt, not_me = words(fields.OWN_ID_NUMBER.prompt), f"{CANCEL} {words(journeys.NOT_ME.item)}"
    if profile.is_reset_ready:
        return at.view(prompt, not_me)
    if profile.reset_ready_ns:
        return at.view(refused(words, Answer("reset_waits", until_ns=profile.reset_ready_ns)), not_me)
    if profile.resets_by_id:
        return at.view(prompt)
    return last_view(refused(words, Answer("reset_needs_customer_care")), "reset_needs_customer_care")


def view_cancel(at: MenuState) -> Asking[View]:
    words, yes = at.words, at.words(fields.YES.prompt)
    if (yield AskProfile()).profile.is_first_pin_due:
        return at.view(words(N_("Cancel the registration of this number?")), yes)
    barred = words.say(N_("For the next {days} days, only customer care can reset your PIN."), days=RESET_BARRED_DAYS)
    return at.view(words(N_("Cancel the PIN reset?")), barred, yes)


def view_new(at: MenuState) -> View:
    if at.digest:
        return at.view(at.words(N_("Enter new PIN again")), "" if at.notice else at.same_pin_hint)
    return at.view(at.words(N_("Enter new PIN (4 digits)")))


def take_new(at: MenuState, text: str) -> Asking[None]:
    if fields.PIN.accepts(text, at.words.currency):
        yield from at.settle(text, _set(at, text))
    else:
        at.reject(texts.NOT_A_PIN)


def _set(at: MenuState, pin: str) -> Asking[Mark]:
    digest, is_first_entry = (yield AskDigest(pin)).digest, not at.digest
    if not is_first_entry and digest != at.digest:
        return InputResult(at.words(N_("The two PINs do not match.")), at.accepted, at.permit)
    answer = yield AskSetPin(at.permit, pin, at.step, validate_only=is_first_entry)
    if answer.status in _OF_NEW_PIN:
        return InputResult(refused(at.words, answer), at.accepted, at.permit)
    if answer.status != "ok":
        return at.failed(answer, changes=not is_first_entry)
    if is_first_entry:
        return InputResult("", at.accepted, at.permit, digest)
    if at.place.node in (at.words.layout.home, journeys.OPEN_ACCOUNT):
        return at.done(_OPENED)
    if at.place.node in (journeys.CHANGE_PIN, journeys.PIN_FORGOTTEN):
        return at.done(texts.PIN_CHANGED)
    return InputResult(at.words(texts.PIN_CHANGED), at.accepted)
