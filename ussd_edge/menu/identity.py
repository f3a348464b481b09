"""This module implements registration, by an agent or by the customer, and setting a new PIN.

The old PIN or the ID number gets a permit from the ledger, and the new PIN is then entered twice.

Only a keyed hash of the new PIN is kept between the two entries.
"""

from __future__ import annotations

import re

from kibubu.customers.v1 import customers_pb2 as pb
from kibubu.payments.v1.payments_pb2 import ChangePinRequest
from msgspec.structs import replace

from ussd_edge.menu import asks, fields, journeys, texts
from ussd_edge.menu.answers import NOT_APPLIED, Answer
from ussd_edge.menu.asks import AskCall, Asking, AskProfile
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


def change_pin(state: MenuState, typed: str) -> Asking[Mark]:
    old, new = typed[:_PIN_DIGITS], typed[_PIN_DIGITS : 2 * _PIN_DIGITS]
    notice = ""
    if new:
        answer = yield AskCall(ChangePinRequest(**state.wallet, pin=old, new_pin=new), state.step, "change PIN")
        if answer.status not in _OF_NEW_PIN:
            return state.done(texts.PIN_CHANGED) if answer.status == "ok" else state.failed(answer)
        notice = refused(state.words, answer)
    answer = yield _ask_permit(state, old)
    if answer.status == NOT_APPLIED:  # a node of an earlier release issues no permits
        return InputResult(notice or state.words(N_("Enter old PIN, then new PIN twice (12 digits).")), state.accepted)
    if answer.status != "ok":
        return state.failed(answer, changes=False)
    return InputResult(notice, state.accepted, answer.permit)


def change_pin_here(state: MenuState, pin: str) -> Asking[InputResult | None]:
    """Start a PIN change within a journey, for a correct PIN that must be replaced first.

    The journey continues afterwards. Returns None if the ledger issues no permit.
    """
    answer = yield _ask_permit(state, pin)
    if answer.status != "ok":
        return None
    unpaid = state.words(texts.NOT_PAID) if state.order() else ""
    return InputResult(f"{unpaid} {state.words(CHOOSE_PIN)}".strip(), state.accepted, answer.permit)


def _ask_permit(state: MenuState, old_pin: str) -> AskCall:
    return AskCall(pb.CheckPinRequest(**state.wallet, pin=old_pin), state.step, "check PIN")


def set_pin_by_id(state: MenuState, id_number: str) -> Asking[Mark]:
    answer = yield AskCall(pb.CheckIdNumberRequest(**state.wallet, id_number=id_number), state.step, "check ID")
    if answer.status in ("id_number_malformed", "id_number_wrong"):
        return InputResult(refused(state.words, answer), state.accepted)
    if answer.status != "ok":
        return state.failed(answer)
    return InputResult(state.words(CHOOSE_PIN), state.accepted, answer.permit)


def first_pin_by_id(state: MenuState, text: str) -> Asking[Mark]:
    """Handle an ID number typed at the first screen, which only a customer registered by an agent is asked for."""
    if (yield AskProfile()).profile.is_first_pin_due:
        return (yield from set_pin_by_id(state, text))
    return InputResult(state.words(texts.NOT_A_CHOICE))


def cancel_pin_reset(state: MenuState, _: str) -> Asking[Mark]:
    """Cancel this phone's pending registration or PIN reset."""
    answer = yield AskCall(pb.CancelRequest(**state.wallet), state.step, "cancel")
    return state.end(N_("Cancelled. Questions? {care}")) if answer.status == "ok" else state.failed(answer)


def view_forgotten_pin(state: MenuState) -> Asking[View]:
    words, profile = state.words, (yield AskProfile()).profile
    prompt, not_me = words(fields.OWN_ID_NUMBER.prompt), f"{CANCEL_PIN_RESET} {words(journeys.NOT_ME.item)}"
    if profile.is_reset_ready:
        return state.view(prompt, not_me)
    if profile.reset_ready_ns:
        return state.view(refused(words, Answer("reset_waits", until_ns=profile.reset_ready_ns)), not_me)
    if profile.resets_by_id:
        return state.view(prompt)
    return last_view(refused(words, Answer("reset_needs_customer_care")), "reset_needs_customer_care")


def view_cancel_pin_reset(state: MenuState) -> Asking[View]:
    words, yes = state.words, state.words(fields.YES.prompt)
    if (yield AskProfile()).profile.is_first_pin_due:
        return state.view(words(N_("Cancel the registration of this number?")), yes)
    barred = words.say(N_("For the next {days} days, only customer care can reset your PIN."), days=RESET_BARRED_DAYS)
    return state.view(words(N_("Cancel the PIN reset?")), barred, yes)


def view_new_pin(state: MenuState) -> View:
    if state.digest:
        return state.view(state.words(N_("Enter new PIN again")), "" if state.notice else state.same_pin_hint)
    return state.view(state.words(N_("Enter new PIN (4 digits)")))


def take_new_pin(state: MenuState, text: str) -> Asking[None]:
    if fields.PIN.accepts(text, state.words.currency):
        yield from state.settle(text, _set_pin(state, text))
    else:
        state.reject(texts.NOT_A_PIN)


def _set_pin(state: MenuState, pin: str) -> Asking[Mark]:
    digest, is_first_entry = (yield asks.AskDigest(pin)).digest, not state.digest
    if not is_first_entry and digest != state.digest:
        return InputResult(state.words(N_("The two PINs do not match.")), state.accepted, state.permit)
    request = pb.SetPinRequest(**state.wallet, permit=state.permit, new_pin=pin, validate_only=is_first_entry)
    answer = yield AskCall(request, state.step, "set PIN")
    if answer.status in _OF_NEW_PIN:
        return InputResult(refused(state.words, answer), state.accepted, state.permit)
    if answer.status != "ok":
        return state.failed(answer, changes=not is_first_entry)
    if is_first_entry:
        return InputResult("", state.accepted, state.permit, digest)
    if state.place.node in (state.words.layout.home, journeys.OPEN_ACCOUNT):
        return state.done(_OPENED)
    if state.place.node in (journeys.CHANGE_PIN, journeys.PIN_FORGOTTEN):
        return state.done(texts.PIN_CHANGED)
    return InputResult(state.words(texts.PIN_CHANGED), state.accepted)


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


def check_registration(state: MenuState, text: str) -> Asking[Mark]:
    """Have the ledger validate each field of a registration as it is typed."""
    answer = yield _ask_register(state, (*state.place.given, text), validate_only=True)
    if answer.status != "ok":
        return _back_to_field(state, answer) or state.failed(answer, changes=False)
    kinds = (yield AskProfile()).profile.id_kinds if state.place.field is fields.NAMES else ()
    return InputResult(accepted=(*state.accepted, text, *(kinds if len(kinds) == 1 else ())))


def registration_question(state: MenuState) -> str:
    words = state.words
    number, names, kind, id_number, birth_date = _with_number(state, state.place.given)
    return words.say(
        N_("Register {name}, {id}, born {date}?"), name=words.name_and_number(names, number, _NAMES_SEPTETS_MAX),
        id=f"{id_kind_name(words, kind)} {id_number}", date=_DATE_IN_A_ROW.sub(r"\1/\2/\3", birth_date),
    )  # fmt: skip


def register(state: MenuState, typed: str) -> Asking[Mark]:
    by_agent = state.place.node is journeys.REGISTER
    answer = yield _ask_register(state, state.place.given, typed if by_agent else "")
    if answer.status != "ok":
        back = _back_to_field(state, answer)
        return replace(back, digest=(yield asks.AskDigest(typed)).digest) if back else state.failed(answer)
    if by_agent:
        return state.done(_REGISTERED, number=state.words.number(state.place.given[0]))
    return InputResult(state.words(CHOOSE_PIN), state.accepted, answer.permit)


def _back_to_field(state: MenuState, answer: Answer) -> InputResult | None:
    wrong = _FIELD_OF.get(answer.status)
    if wrong not in state.place.form:
        return None
    kept = len(state.accepted) - len(state.place.given) + state.place.form.index(wrong)
    return InputResult(refused(state.words, answer), state.accepted[:kept])


def _ask_register(state: MenuState, given: tuple[str, ...], pin: str = "", *, validate_only: bool = False) -> AskCall:
    """Return the registration, with the fields that have been entered so far."""
    number, name, id_kind, id_number, birth_date = (*_with_number(state, given), "", "", "", "")[:5]
    request = pb.RegisterRequest(
        msisdn=number,
        currency=state.words.currency.letters,
        name=name,
        identity=pb.Identity(id_kind=id_kind, id_number=id_number, birth_date=birth_date),
        agent_msisdn=state.phone.number if state.place.node is journeys.REGISTER else "",
        agent_pin=pin,
        language=state.language,
        validate_only=validate_only,
    )
    return AskCall(request, state.step, f"register {number}")


def _with_number(state: MenuState, given: tuple[str, ...]) -> tuple[str, ...]:
    return given if state.place.node is journeys.REGISTER else (state.phone.number, *given)
