"""Each reader takes what clients send, and names the whole path of what it refuses."""

from __future__ import annotations

from typing import Any

import pytest

from api_edge.amounts import amount_number, amount_text
from api_edge.dialect_interface import json_bytes
from api_edge.fields import Fields, objects_in, read_json, time_text
from api_edge.limits import AMOUNT_MINOR_MAX, LIST_ITEMS_MAX, TEXT_CHARACTERS_MAX
from api_edge.refusals import RefusedError

KES, UGX = ("amount_minor", "KES"), ("amount_minor", "UGX")


def read(value: str, reader: str, *arguments: object) -> Any:
    fields = Fields(read_json(b'{"rows": [{}, {"payer": {"it": %b}}]}' % value.encode()))
    return getattr(objects_in(fields.value("rows"), "rows")[1].object("payer"), reader)("it", *arguments)


@pytest.mark.parametrize(
    ("value", "reader", "expected"),
    [
        ('"150"', KES, 15_000), ("19.99", KES, 1_999), ('"1.5000"', KES, 150), ("1.0E7", KES, 10**9),
        ("92233720368547758.07", KES, AMOUNT_MINOR_MAX), ('"500.00"', UGX, 500), ("null", (*KES, 0), 0),
        ("254712000001", ("phone", "KES"), "254712000001"), ('"0772000001"', ("phone", "UGX"), "256772000001"),
        ('"7"', ("integer", 1, 7), 7), ("false", ("boolean",), False), ('""', ("text", "usual"), "usual"),
        ('"1970-01-01T03:00:01+03:00"', ("time_ns",), 10**9), ('"1970-01-02"', ("time_ns",), 86_400 * 10**9),
    ],
)  # fmt: skip
def test_what_is_read(value: str, reader: tuple[Any, ...], expected: object) -> None:
    assert read(value, *reader) == expected


@pytest.mark.parametrize(
    ("value", "reader", "rule"),
    [
        *((text, KES, "an amount such as") for text in ("-1", '"1,000"', '"1e3"', "true", "[1]", "1e999", '"١٥"')),
        ("0", KES, "more than 0"), ("0.30000000000000004", KES, "at most 2 decimals"), ("1.5", UGX, "no decimals"),
        ("92233720368547758.08", KES, "must be at most"), ("null", KES, "is required"),
        ('"12"', ("phone", "KES"), "mobile number"), ("8", ("integer", 1, 7), "from 1 to 7"),
        ("true", ("integer", 1, 7), "whole number"), ("1", ("boolean",), "true or false"), ("5", ("text",), "a string"),
        ('"TND"', ("currency",), "at most two decimals"), ('"soon"', ("time_ns",), "a time such as"),
        ('"9999-01-01"', ("time_ns",), "in the years"), ("[]", ("object",), "a JSON object"),
    ],
)  # fmt: skip
def test_what_is_refused(value: str, reader: tuple[Any, ...], rule: str) -> None:
    with pytest.raises(RefusedError, match=rule) as caught:
        read(value, *reader)
    assert caught.value.refusal.field == "rows[1].payer.it"


def test_texts_and_lists_end_at_their_limits() -> None:
    assert len(Fields({"it": "é" * TEXT_CHARACTERS_MAX}).text("it")) == TEXT_CHARACTERS_MAX
    with pytest.raises(RefusedError, match=f"^it: .* {TEXT_CHARACTERS_MAX} "):
        Fields({"it": "é" * (TEXT_CHARACTERS_MAX + 1)}).text("it")
    assert len(objects_in([{}] * LIST_ITEMS_MAX, "it")) == LIST_ITEMS_MAX
    with pytest.raises(RefusedError, match=f"^it: .* {LIST_ITEMS_MAX} "):
        objects_in([{}] * (LIST_ITEMS_MAX + 1), "it")


def test_amounts_and_times_are_written_exactly() -> None:
    assert [amount_text(0, "KES"), amount_text(-5, "KES"), amount_text(1_000, "UGX")] == ["0.00", "-0.05", "1000"]
    assert json_bytes([amount_number(AMOUNT_MINOR_MAX, "KES")]) == b"[92233720368547758.07]"
    assert time_text(1_500_000_000) == "1970-01-01T00:00:01.500Z"
