"""Where a long text is cut, and what lets a phone join it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.ussd_edge.sms.gateways.sample import SMS
from ussd_edge.sms.gateways.smpp import parts_of


@pytest.mark.parametrize(
    ("text", "octets", "coding"),
    [
        ("a" * 160, [160], 0),
        ("a" * 161, [6 + 153, 6 + 8], 0),
        ("a" * 152 + "€" + "a" * 10, [6 + 152, 6 + 12], 0),
        ("ẹ" * 70, [140], 8),
        ("ẹ" * 71, [6 + 134, 6 + 8], 8),
    ],
)
def test_a_text_is_cut_between_characters(text: str, octets: list[int], coding: int) -> None:
    parts, found = parts_of(replace(SMS, text=text))
    assert ([len(part) for part in parts], found) == (octets, coding)


def test_the_reference_belongs_to_the_text() -> None:
    first, again, other = (parts_of(replace(SMS, id=f"{n}.0.payer", text="a" * 200))[0] for n in (7, 7, 8))
    assert first == again
    assert first[0][3] == first[1][3] != other[0][3]


def test_each_character_of_ascii_is_in_a_short_text_what_it_is_in_a_long_one() -> None:
    for character in map(chr, range(128)):
        (short,), coding = parts_of(replace(SMS, text=character))
        (first, *_), long_coding = parts_of(replace(SMS, text=character + "a" * 200))
        assert (short, coding) == (first[6 : 6 + len(short)], long_coding), repr(character)
