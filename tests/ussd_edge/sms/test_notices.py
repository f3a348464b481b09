"""What the owner of an account reads about it, and whom to turn to."""

from __future__ import annotations

import pytest
from kibubu.feed.v1 import feed_pb2

from tests.ussd_edge.sms.events import DAY_NS, MADE_NS, WITH_NUMBERS, WORDS_OF, both, change


def test_a_new_customer_reads_what_to_do_and_until_when() -> None:
    assert both(change("ACCOUNT_CHANGE_REGISTERED", due_time_ns=MADE_NS + DAY_NS), WITH_NUMBERS) == [
        "An agent registered you with Kibubu. Before 7/7 5:03 PM dial *384*100#, give your ID number and choose a PIN."
        " Not you? Ignore this."
    ]


def test_a_forgotten_pin_is_told_with_the_end_of_its_wait_and_how_to_stop_a_thief() -> None:
    in_lagos = change("ACCOUNT_CHANGE_PIN_RESET_ASKED", due_time_ns=MADE_NS + DAY_NS, currency="NGN")
    told = "You requested a Kibubu PIN reset. Set your new PIN after 7/7 3:03 PM. Not you?"
    assert both(in_lagos, WITH_NUMBERS) == [f"{told} To cancel, dial *384*100*9*8#. Call us: 234."]
    assert both(in_lagos) == [f"{told} Go to an agent."]


@pytest.mark.parametrize("language", list(WORDS_OF))
def test_an_owner_is_given_our_number_or_sent_to_an_agent(language: str) -> None:
    for name in set(feed_pb2.AccountChange.keys()) - {"ACCOUNT_CHANGE_UNSPECIFIED", "ACCOUNT_CHANGE_REGISTERED"}:
        made = change(name, language=language)
        assert both(made, WITH_NUMBERS)[0].endswith(": 234.")
        assert both(made)[0].endswith(WORDS_OF[language]("Go to an agent."))


def test_a_change_that_only_a_newer_node_knows_is_passed_over() -> None:
    made = change("ACCOUNT_CHANGE_BLOCKED")
    made.account.change = 999  # type: ignore[assignment]
    assert both(made) == []
