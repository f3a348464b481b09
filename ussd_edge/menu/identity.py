"""This module implements registration, by an agent or by the customer, and setting a new PIN.

The old PIN or the ID number gets a permit from the ledger, and the new PIN is then entered twice.

Only a keyed hash of the new PIN is kept between the two entries.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from ussd_edge.menu import asks, fields, journeys, texts
from ussd_edge.menu.answers import NOT_APPLIED, Answer
from ussd_edge.menu.asks import Asking, AskProfile
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words
from ussd_edge.septets import to_gsm

CANCEL_PIN_RESET = "1"
RESET_BARRED_DAYS = 30  # how long the ledger refuses a self-service reset after one was cancelled
MUST_CHANGE_PIN = ("pin_is_temporary", "payer_dormant")
CHOOSE_PIN = N_("Choose your own PIN now.")
_OF_NEW_PIN = ("new_pin_too_easy", "new_pin_is_the_old_one")
_OPENED = N_("Your account is open. Keep your PIN secret. Deposit cash at any agent.")
_PIN_DIGITS = 4


def change_pin(at: MenuState, typed: str) -> Asking[Mark]:
    old, new = typed[:_PIN_DIGITS], typed[_PIN_DIGITS : 2 * _PIN_DIGITS]
    notice = ""
    if new:
        answer = yield asks.AskChangePin(old, new, at.step)
        if answer.status not in _OF_NEW_PIN:
            return at.done(texts.PIN_CHANGED) if answer.status == "ok" else at.failed(answer)
        notice = refused(at.words, answer)
    answer = yield asks.AskCheckPin(old, at.step)
    if answer.status == NOT_APPLIED:  # a node of an earlier release issues no permits
        return InputResult(notice or at.words(N_("Enter old PIN, then new PIN twice (12 digits).")), at.accepted)
    if answer.status != "ok":
        return at.failed(answer, changes=False)
    return InputResult(notice, at.accepted, answer.permit)


def change_pin_here(at: MenuState, pin: str) -> Asking[InputResult | None]:
    """Start a PIN change within a journey, for a correct PIN that must be replaced first.

    The journey continues afterwards. Returns None if the ledger issues no permit.
    """
    answer = yield asks.AskCheckPin(pin, at.step)
    if answer.status != "ok":
        return None
    unpaid = at.words(texts.NOT_PAID) if at.order() else ""
    return InputResult(f"{unpaid} {at.words(CHOOSE_PIN)}".strip(), at.accepted, answer.permit)


def set_pin_by_id(at: MenuState, id_number: str) -> Asking[Mark]:
    answer = yield asks.AskCheckId(id_number, at.step)
    if answer.status in ("id_number_malformed", "id_number_wrong"):
        return InputResult(refused(at.words, answer), at.accepted)
    return InputResult(at.words(CHOOSE_PIN), at.accepted, answer.permit) if answer.status == "ok" else at.failed(answer)


def first_pin_by_id(at: MenuState, text: str) -> Asking[Mark]:
    """Handle an ID number typed at the first screen, which only a customer registered by an agent is asked for."""
    if (yield AskProfile()).profile.is_first_pin_due:
        return (yield from set_pin_by_id(at, text))
    return InputResult(at.words(texts.NOT_A_CHOICE))


def cancel_pin_reset(at: MenuState, _: str) -> Asking[Mark]:
    answer = yield asks.AskCancel(at.step)
    return at.end(N_("Cancelled. Questions? {care}")) if answer.status == "ok" else at.failed(answer)


def view_forgotten_pin(at: MenuState) -> Asking[View]:
    words, profile = at.words, (yield AskProfile()).profile
    prompt, not_me = words(fields.OWN_ID_NUMBER.prompt), f"{CANCEL_PIN_RESET} {words(journeys.NOT_ME.item)}"
    if profile.is_reset_ready:
        return at.view(prompt, not_me)
    if profile.reset_ready_ns:
        return at.view(refused(words, Answer("reset_waits", until_ns=profile.reset_ready_ns)), not_me)
    if profile.resets_by_id:
        return at.view(prompt)
    return last_view(refused(words, Answer("reset_needs_customer_care")), "reset_needs_customer_care")


def view_cancel_pin_reset(at: MenuState) -> Asking[View]:
    words, yes = at.words, at.words(fields.YES.prompt)
    if (yield AskProfile()).profile.is_first_pin_due:
        return at.view(words(N_("Cancel the registration of this number?")), yes)
    barred = words.say(N_("For the next {days} days, only customer care can reset your PIN."), days=RESET_BARRED_DAYS)
    return at.view(words(N_("Cancel the PIN reset?")), barred, yes)


def view_new_pin(at: MenuState) -> View:
    if at.digest:
        return at.view(at.words(N_("Enter new PIN again")), "" if at.notice else at.same_pin_hint)
    return at.view(at.words(N_("Enter new PIN (4 digits)")))


def take_new_pin(at: MenuState, text: str) -> Asking[None]:
    if fields.PIN.accepts(text, at.words.currency):
        yield from at.settle(text, _set_pin(at, text))
    else:
        at.reject(texts.NOT_A_PIN)


def _set_pin(at: MenuState, pin: str) -> Asking[Mark]:
    digest, is_first_entry = (yield asks.AskDigest(pin)).digest, not at.digest
    if not is_first_entry and digest != at.digest:
        return InputResult(at.words(N_("The two PINs do not match.")), at.accepted, at.permit)
    answer = yield asks.AskSetPin(at.permit, pin, at.step, validate_only=is_first_entry)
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


REGISTRATION_JOURNEYS = (journeys.REGISTER, journeys.OPEN_ACCOUNT)
_NAMES_SEPTETS_MAX = 64  # the whole name, so that the agent can check its spelling
_DATE_IN_A_ROW = re.compile(r"^(\d\d)(\d\d)(\d{4})$")
_ID_KINDS = {
    "national_id": N_("National ID"), "passport": N_("Passport"), "alien_id": N_("Foreigner's ID"),
    "refugee_id": N_("Refugee ID"), "voter_card": N_("Voter card"), "driving_licence": N_("Driving licence"),
}  # fmt: skip
_FIELD_OF = {
    **dict.fromkeys(("number_malformed", "number_has_account", "number_had_another_holder"), fields.NEW_NUMBER),
    **dict.fromkeys(("name_malformed", "name_not_allowed"), fields.NAMES),
    "id_kind_not_taken": fields.ID_KIND, "id_number_malformed": fields.ID_NUMBER,
    "id_used_before": fields.ID_NUMBER, "birth_date_malformed": fields.BIRTH_DATE, "too_young": fields.BIRTH_DATE,
}  # fmt: skip
_REGISTERED = N_("Registered. Ask {number} to dial {brand} and set a PIN with their ID number before depositing.")


def id_kind_name(words: Words, kind: str) -> str:
    return words(_ID_KINDS[kind]) if kind in _ID_KINDS else to_gsm(kind)


def check_registration(at: MenuState, text: str) -> Asking[Mark]:
    """Have the ledger validate each field of a registration as it is typed."""
    answer = yield _ask_register(at, (*at.place.given, text), validate_only=True)
    if answer.status != "ok":
        return _back_to_field(at, answer) or at.failed(answer, changes=False)
    kinds = (yield AskProfile()).profile.id_kinds if at.place.field is fields.NAMES else ()
    return InputResult(accepted=(*at.accepted, text, *(kinds if len(kinds) == 1 else ())))


def registration_question(at: MenuState) -> str:
    words = at.words
    number, names, kind, id_number, birth_date = _with_number(at, at.place.given)
    return words.say(
        N_("Register {name}, {id}, born {date}?"), name=words.name_and_number(names, number, _NAMES_SEPTETS_MAX),
        id=f"{id_kind_name(words, kind)} {id_number}", date=_DATE_IN_A_ROW.sub(r"\1/\2/\3", birth_date),
    )  # fmt: skip


def register(at: MenuState, typed: str) -> Asking[Mark]:
    by_agent = at.place.node is journeys.REGISTER
    answer = yield _ask_register(at, at.place.given, typed if by_agent else "")
    if answer.status != "ok":
        back = _back_to_field(at, answer)
        return replace(back, digest=(yield asks.AskDigest(typed)).digest) if back else at.failed(answer)
    if by_agent:
        return at.done(_REGISTERED, number=at.words.number(at.place.given[0]))
    return InputResult(at.words(CHOOSE_PIN), at.accepted, answer.permit)


def _back_to_field(at: MenuState, answer: Answer) -> InputResult | None:
    wrong = _FIELD_OF.get(answer.status)
    if wrong not in at.place.form:
        return None
    kept = len(at.accepted) - len(at.place.given) + at.place.form.index(wrong)
    return InputResult(refused(at.words, answer), at.accepted[:kept])


def _ask_register(
    at: MenuState, given: tuple[str, ...], pin: str = "", *, validate_only: bool = False
) -> asks.AskRegister:
    by_agent = at.place.node is journeys.REGISTER
    return asks.AskRegister(_with_number(at, given), by_agent, at.language, pin, at.step, validate_only)


def _with_number(at: MenuState, given: tuple[str, ...]) -> tuple[str, ...]:
    return given if at.place.node is journeys.REGISTER else (at.phone.number, *given)
