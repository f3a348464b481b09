"""Screens that list what this phone can choose from, and ask for a number of the list."""

from __future__ import annotations

from collections.abc import Generator, Mapping
from dataclasses import dataclass

from ussd_edge.menu import texts
from ussd_edge.menu.asks import Answer, Ask, AskReturnable, AskStoppable, AskWaiting, Screen
from ussd_edge.menu.journeys import REQUEST, RETURN, STOP, Field
from ussd_edge.menu.texts import Words


@dataclass(frozen=True, slots=True)
class Listing:
    ask: Ask
    title: str
    question: str
    none: str  # said where there is nothing to choose from; "" = then something else can be typed


LISTINGS: Mapping[Field, Listing] = {
    REQUEST: Listing(AskWaiting(), texts.REQUESTS, texts.REQUEST, texts.NO_REQUESTS),
    STOP: Listing(AskStoppable(), texts.STOPPABLES, texts.STOP_NUMBER, texts.NOTHING_TO_STOP),
    RETURN: Listing(AskReturnable(), texts.RETURNABLES, texts.RETURN_NUMBER, ""),
}


def listed(field: Field, page: int, complaint: str, words: Words) -> Generator[Ask, Answer, Screen]:
    listing = LISTINGS[field]
    answer = yield listing.ask
    if answer.status != "ok":  # no answer must not look like an empty list
        return Screen(words(texts.BUSY_READING), ends=True, outcome=answer.status)
    if not answer.waiting and listing.none:
        return Screen(words(listing.none), ends=True, outcome="ok")
    shown = words.requests(answer.waiting, listing.title, listing.question, field.complaint)
    if not answer.waiting:
        shown = field.shown(words)
    if page >= len(shown):
        complaint = words.complaint(field.complaint)
    return Screen(complaint + shown[min(page, len(shown) - 1)], ends=False, outcome="continue")
