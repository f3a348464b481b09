"""This module implements registration, by an agent or by the customer.

The ledger validates each field as it is typed.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from ussd_edge.menu import fields, journeys, pins
from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import AskDigest, Asking, AskProfile, AskRegister
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words
from ussd_edge.septets import to_gsm

JOURNEYS = (journeys.REGISTER, journeys.OPEN_ACCOUNT)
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


def check(at: MenuState, text: str) -> Asking[Mark]:
    answer = yield _ask(at, (*at.place.given, text), validate_only=True)
    if answer.status != "ok":
        return _back_to_field(at, answer) or at.failed(answer, changes=False)
    kinds = (yield AskProfile()).profile.id_kinds if at.place.field is fields.NAMES else ()
    return InputResult(accepted=(*at.accepted, text, *(kinds if len(kinds) == 1 else ())))


def question(at: MenuState) -> str:
    words = at.words
    number, names, kind, id_number, birth_date = _with_number(at, at.place.given)
    return words.say(
        N_("Register {name}, {id}, born {date}?"), name=words.name_and_number(names, number, _NAMES_SEPTETS_MAX),
        id=f"{id_kind_name(words, kind)} {id_number}", date=_DATE_IN_A_ROW.sub(r"\1/\2/\3", birth_date),
    )  # fmt: skip


def register(at: MenuState, typed: str) -> Asking[Mark]:
    by_agent = at.place.node is journeys.REGISTER
    answer = yield _ask(at, at.place.given, typed if by_agent else "")
    if answer.status != "ok":
        back = _back_to_field(at, answer)
        return replace(back, digest=(yield AskDigest(typed)).digest) if back else at.failed(answer)
    if by_agent:
        return at.done(_REGISTERED, number=at.words.number(at.place.given[0]))
    return InputResult(at.words(pins.CHOOSE), at.accepted, answer.permit)


def _back_to_field(at: MenuState, answer: Answer) -> InputResult | None:
    wrong = _FIELD_OF.get(answer.status)
    if wrong not in at.place.form:
        return None
    kept = len(at.accepted) - len(at.place.given) + at.place.form.index(wrong)
    return InputResult(refused(at.words, answer), at.accepted[:kept])


def _ask(at: MenuState, given: tuple[str, ...], pin: str = "", *, validate_only: bool = False) -> AskRegister:
    by_agent = at.place.node is journeys.REGISTER
    return AskRegister(_with_number(at, given), by_agent, at.language, pin, at.step, validate_only)


def _with_number(at: MenuState, given: tuple[str, ...]) -> tuple[str, ...]:
    return given if at.place.node is journeys.REGISTER else (at.phone.number, *given)
