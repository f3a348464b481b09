"""Names, numbers and times on a screen. A name that there is room for is shown whole; one septet more is cut."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime

import pytest
from kibubu.payments.v1.payments_pb2 import RecentPayment

from kibubu_client.currencies import CURRENCIES
from tests.ussd_edge.phone import ENGLISH, screen
from ussd_edge.menu import texts
from ussd_edge.menu.account_texts import RECENT_NAME_SEPTETS_MAX, statement
from ussd_edge.menu.answers import Answer, ListItem
from ussd_edge.menu.listings import LISTED_NAME_SEPTETS_MAX
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.paging import Screen
from ussd_edge.menu.payment_texts import NAME_ABROAD_SEPTETS_MAX, RATE_SEPTETS_MAX, confirm
from ussd_edge.menu.words import NAME_SEPTETS_MAX, Words
from ussd_edge.septets import SCREEN_SEPTETS_MAX

SEND = Order(Kind.SEND_MONEY, "0712000002", 100)
ABROAD = Order(Kind.REMITTANCE, "256772000001", 100, to_currency="UGX")


@pytest.mark.parametrize(
    ("most", "shown"),
    [
        (NAME_SEPTETS_MAX, lambda name: confirm(ENGLISH, SEND, Answer("ok", name))),
        (NAME_ABROAD_SEPTETS_MAX, lambda name: confirm(ENGLISH, ABROAD, Answer("ok", name))),
        (RATE_SEPTETS_MAX, lambda rate: confirm(ENGLISH, ABROAD, Answer("ok", rate=rate))),
        (
            LISTED_NAME_SEPTETS_MAX,
            lambda name: screen(["9", "3"], lambda _: Answer("ok", waiting=(ListItem(1, name, 100),))).text,
        ),
        (
            RECENT_NAME_SEPTETS_MAX,
            lambda name: statement(ENGLISH, Answer("ok", recent=(RecentPayment(amount_minor=1, other_name=name),))),
        ),
        (SCREEN_SEPTETS_MAX, lambda text: Screen(text, ends=True, outcome="ok").fitted),
    ],
    ids=["name", "name abroad", "rate", "waiting", "recent", "screen"],
)
def test_the_longest_and_one_more(most: int, shown: Callable[[str], str]) -> None:
    assert "Z" * most in shown("Z" * most)
    assert shown("Z" * (most + 1)) == shown("Z" * (most - 2) + "..")


@pytest.mark.parametrize(
    ("name", "shown"), [("Otieno", "Otieno 0712000002"), ("王小明", "0712000002"), ("A\n1 Yes", "A 1 Yes 0712000002")]
)
def test_the_number_stands_beside_the_name_or_alone(name: str, shown: str) -> None:
    assert confirm(ENGLISH, SEND, Answer("ok", name)) == f"Send KES 1.00 to {shown}? No fee."


def test_a_day_ends_at_the_countrys_midnight() -> None:
    lagos = Words(CURRENCIES["NGN"], texts.ENGLISH)
    midnight_ns = int(datetime(2026, 11, 24, 23, tzinfo=UTC).timestamp()) * 10**9
    assert (lagos.day(midnight_ns - 10**9), lagos.time(midnight_ns - 10**9)) == ("24/11", "23:59")
    assert (lagos.day(midnight_ns), lagos.time(midnight_ns)) == ("25/11", "00:00")
    assert lagos.end_of_wait(midnight_ns - 10**9) == "25/11 00:00"
