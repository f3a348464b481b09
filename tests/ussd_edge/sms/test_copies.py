"""A text that customer care has sent again: the same words to the same phone, marked so that it is no new money."""

from __future__ import annotations

import pytest
from kibubu.feed.v1 import feed_pb2

from tests.ussd_edge.sms.events import DAY_NS, MADE_NS, STYLE, WORDS_OF, both, event
from ussd_edge.sms.formatting import SmsFormatters
from ussd_edge.sms.messages import messages_of


def copy_of(original: feed_pb2.Event, party: str) -> feed_pb2.Event:
    return feed_pb2.Event(position=9, timestamp_ns=MADE_NS + 2 * DAY_NS, copy={"original": original, "party": party})


@pytest.mark.parametrize("party", ["payer", "payee"])
def test_it_has_the_words_of_then_and_an_id_and_age_of_its_own(party: str) -> None:
    (first,) = [one for one in messages_of(event(), SmsFormatters(WORDS_OF, STYLE)) if one.id == f"7.2.{party}"]
    (copy,) = messages_of(copy_of(event(), party), SmsFormatters(WORDS_OF, STYLE))
    assert (copy.text, copy.msisdn) == (f"Copy: {first.text}", first.msisdn)
    assert (copy.id, copy.made_ns) == (f"9.0.{party}", MADE_NS + 2 * DAY_NS)


def test_the_mark_is_in_the_reader_s_language() -> None:
    made = event(payee_language="sw")
    (text,) = both(copy_of(made, "payee"))
    assert text == f"Nakala: {both(made)[1]}"


@pytest.mark.parametrize(
    "original", [event(payee_msisdn=""), event(state="HELD", status="held_for_review"), feed_pb2.Event(position=7)]
)
def test_who_was_told_nothing_gets_no_copy(original: feed_pb2.Event) -> None:
    assert both(copy_of(original, "payee")) == []
