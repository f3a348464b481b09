"""This module implements reporting fraud, from the victim's phone or from any other.

No screen before the PIN depends on the victim's account, so a stranger learns nothing by entering its number.
"""

from __future__ import annotations

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb

from kibubu_client import phones
from ussd_edge.menu import fields, journeys, menus, texts
from ussd_edge.menu.answers import UNKNOWN, Answer
from ussd_edge.menu.asks import AskCall, Asking, AskProfile, AskRails
from ussd_edge.menu.listings import OR_CHOOSE
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

JOURNEYS = journeys.REPORT_FRAUD.items
_PERIODS_H = {"1": 1, "2": 24, "3": 3 * 24, "4": 7 * 24}
_PERIODS = {"1": N_("Last hour"), "2": N_("Last 24 hours"), "3": N_("Last 3 days"), "4": N_("Last 7 days")}
_LAST_PAYMENT, _BLOCKED = N_("My last payment"), N_("The account is blocked.")
_PIN_UNUSABLE = N_("That PIN cannot be used.")
# After these refusals the session continues, this many fields further back.
_CORRECTABLE = {
    "id_number_wrong": (N_("ID number not accepted."), 0),
    "id_number_malformed": (fields.ID_NUMBER.complaint, 0),
    "pin_locked": (_PIN_UNUSABLE, 0),
    "pin_wrong_and_now_locked": (_PIN_UNUSABLE, 0),
    "nothing_to_report": (N_("No such payment can be reported."), 1),
    "payer_not_found": (N_("This number has no {brand} account."), 2),
}
_REASONS = {"too_many_reports": N_("You have made too many reports."), "not_applied": texts.BUSY_READING}


def view(state: MenuState) -> Asking[View]:
    words, field = state.words, state.place.field
    if state.place.node in menus.unavailable_items((yield AskRails()).rails):
        return last_view(refused(words, Answer("tariff_missing")), "tariff_missing")
    if state.place.is_last:
        return (yield from _confirmation(state))
    if field is fields.FRAUD_PERIOD:
        return state.view(words(field.prompt), *(f"{key} {words(period)}" for key, period in _PERIODS.items()))
    if field is fields.VICTIM and not (yield AskProfile()).profile.has_account:
        return state.asking(field, state.notice)
    usual = words.number(state.phone.number) if field is fields.VICTIM else words(_LAST_PAYMENT)
    return state.view(words.say(OR_CHOOSE, prompt=words(field.prompt)), f"{fields.USUAL} {usual}")


def choose_own_number(state: MenuState) -> Asking[Mark]:
    """Accept the key for the calling phone only if that phone has an account. Otherwise the screen did not offer it."""
    if (yield AskProfile()).profile.has_account:
        return InputResult(accepted=(*state.accepted, fields.USUAL))
    return InputResult(state.words.complaint(fields.VICTIM.complaint), state.accepted)


def after_block(state: MenuState) -> Asking[str]:
    """Return the line that leads from a block to a report, because a block alone recovers nothing."""
    if journeys.REPORT_FRAUD in menus.unavailable_items((yield AskRails()).rails):
        return ""
    key = state.words.layout.keyed(state.words.layout.home)[journeys.REPORT_FRAUD]
    return state.words.say(N_("Money missing? Dial again and enter {key}."), key=key)


def _confirmation(state: MenuState) -> Asking[View]:
    words, which = state.words, state.place.given[1]
    names = _PERIODS if state.place.node is journeys.REPORT_TAKEOVER else {fields.USUAL: _LAST_PAYMENT}
    what = words(names[which]) if which in names else which
    question = "" if state.notice else words.say(N_("Report: {what}?"), what=what)
    if state.tries_left is not None:
        question = words.wrong_pin(state.tries_left)
    if not (yield from _blocks(state)):
        return state.view(question, words(texts.PIN))
    warning = N_("This blocks {number} until customer care unblocks it.")
    victim = words.number(_victim(state))
    return state.view(question, words.say(warning, number=victim), words(state.place.field.prompt))


def _victim(state: MenuState) -> str:
    typed = state.place.given[0]
    return state.phone.number if typed == fields.USUAL else phones.normalised(typed, state.words.currency.letters)


def _blocks(state: MenuState) -> Asking[bool]:
    """Return whether the report will block the account. Only a scam report with the own phone and PIN does not."""
    if state.place.node is journeys.REPORT_TAKEOVER or _victim(state) != state.phone.number:
        return True
    return (yield AskProfile()).profile.is_pin_locked


def report(state: MenuState, proof: str) -> Asking[Mark]:
    """Report the fraud. `proof` is the PIN of the victim's account, or its owner's ID number."""
    words = state.words
    is_pin = fields.PIN.accepts(proof, words.currency)
    if not is_pin and not (yield from _blocks(state)):  # an ID number would block without the screen's warning
        return InputResult(words(texts.NOT_A_PIN), state.accepted)
    answer = yield _ask_report(state, pin=proof) if is_pin else _ask_report(state, id_number=proof)
    result = answer.response_as(pb.ReportFraudResponse)
    if answer.status in ("pin_wrong", UNKNOWN):
        return state.failed(answer)
    if answer.status in _CORRECTABLE:
        notice, back = _CORRECTABLE[answer.status]
        said = (_BLOCKED, notice) if result.is_blocked else (notice,)
        return InputResult(" ".join(map(words, said)), state.accepted[: len(state.accepted) - back])
    if answer.status == "ok":
        number = words.say(N_("Report {number} received."), number=result.number)
        return InputResult(f"{number} {_effects(words, result)}", outcome="ok", recap=number)
    sentences = N_("The report was NOT made."), _REASONS.get(answer.status), _BLOCKED * result.is_blocked
    return InputResult(" ".join(words.say(one) for one in (*sentences, "{care}") if one), outcome=answer.status)


def _ask_report(state: MenuState, pin: str = "", id_number: str = "") -> AskCall:
    which, currency = state.place.given[1], state.words.currency.letters
    request = pb.ReportFraudRequest(
        msisdn=_victim(state), currency=currency, from_msisdn=state.phone.number, pin=pin, id_number=id_number
    )
    if state.place.node is journeys.REPORT_TAKEOVER:
        request.kind, request.since_s = pb.FRAUD_KIND_TAKEOVER, _PERIODS_H[which] * 3_600
    else:
        request.kind = pb.FRAUD_KIND_SCAM
        if which != fields.USUAL:  # Without a payee or a receipt, the report is about the last payment.
            request.payee = which
    return AskCall(request, state.step, f"report {request.msisdn} {request.since_s} {request.payee}")


def _effects(words: Words, result: pb.ReportFraudResponse) -> str:
    """Say what the report did. The ledger gives amounts only to the account's own phone."""
    said, money = [words(_BLOCKED)] * result.is_blocked, words.currency.text
    if result.disputed_minor not in (0, result.cancelled_minor + result.held_minor):  # It may cover several payments.
        said.append(words.say(N_("Total {amount}."), amount=money(result.disputed_minor)))
    if result.cancelled_minor:
        said.append(words.say(N_("We stopped {amount}."), amount=money(result.cancelled_minor)))
    if result.held_minor:
        said.append(words.say(N_("{amount} is on hold while we check."), amount=money(result.held_minor)))
    elif result.disputed_minor > result.cancelled_minor:
        said.append(words(N_("No money could be put on hold.")))
    return " ".join((*said, words.say("{care}")))
