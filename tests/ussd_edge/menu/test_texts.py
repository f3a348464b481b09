"""What a screen has room for is shown whole; one septet more is cut."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.ussd_edge.phone import ENGLISH
from ussd_edge.menu import texts
from ussd_edge.menu.asks import Answer, Kind, Order, Recent, Screen, Waiting
from ussd_edge.menu.paging import LINE_SEPTETS_MAX, pages
from ussd_edge.septets import SCREEN_SEPTETS_MAX

SEND = Order(Kind.SEND_MONEY, "0712000002", 100)
ABROAD = Order(Kind.REMITTANCE, "256772000001", 100, to_currency="UGX")


@pytest.mark.parametrize(
    ("most", "shown"),
    [
        (texts.NAME_SEPTETS_MAX, lambda name: ENGLISH.confirm(SEND, Answer("ok", name))),
        (texts.NAME_ABROAD_SEPTETS_MAX, lambda name: ENGLISH.confirm(ABROAD, Answer("ok", name))),
        (texts.RATE_SEPTETS_MAX, lambda rate: ENGLISH.confirm(ABROAD, Answer("ok", rate=rate))),
        (texts.WAITING_NAME_SEPTETS_MAX, lambda name: ENGLISH.requests([Waiting(1, name, 100)])[0]),
        (texts.RECENT_NAME_SEPTETS_MAX, lambda name: ENGLISH.statement(Answer("ok", recent=(Recent(0, 1, name),)))),
        (LINE_SEPTETS_MAX, lambda line: pages("Title", [line], "More", "", reserve=0)[0]),
        (SCREEN_SEPTETS_MAX, lambda text: Screen(text, ends=True, outcome="ok").fitted),
    ],
    ids=["name", "name abroad", "rate", "waiting", "recent", "line", "screen"],
)
def test_the_longest_and_one_more(most: int, shown: Callable[[str], str]) -> None:
    assert "Z" * most in shown("Z" * most)
    assert shown("Z" * (most + 1)) == shown("Z" * (most - 2) + "..")
