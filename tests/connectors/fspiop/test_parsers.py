"""Properties of the FSPIOP parsers: what is written is read back, and no input makes them raise."""

from __future__ import annotations

import json
import re
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from connectors.fspiop import link, messages
from connectors.fspiop.link import Inbound
from connectors.fspiop.messages import (
    AMOUNT_MINOR_MAX,
    Money,
    Transaction,
    base64url,
    encode,
    from_base64url,
    time_ns_of,
    time_text,
)
from connectors.fspiop.payer import result_of
from connectors.provider_http import read_json
from kibubu_client.currencies import CURRENCIES
from tests.connectors.fspiop.keys import key_of
from tests.connectors.fspiop.test_receiving import ID, REQUEST

AMOUNT = re.compile(r"(0|[1-9][0-9]{0,17})([.][0-9]{0,3}[1-9])?")  # the rule of the specification
TERMS = Transaction(ID, ID, REQUEST.payee, REQUEST.payer, REQUEST.amount, REQUEST.transaction_type, time_text(0))
PROTECTED = link.ProtectedHeader("RS256", "PUT", "/quotes/1", "a", "b", "Thu, 01 Jan 2026 00:00:00 GMT")
EXAMPLES = [
    REQUEST,
    messages.PartyResult(REQUEST.payer),
    messages.Quote(REQUEST.amount, time_text(0), "AQ", "A" * 43),
    messages.Transfer(ID, "a", "b", REQUEST.amount, "AQ", "A" * 43, time_text(0)),
    messages.TransferResult("COMMITTED", "A" * 43),
    messages.Error.of(messages.Code.INVALID, "Text"),
]
currencies = st.sampled_from(sorted(CURRENCIES))
values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=5,
)


def spliced(content: bytes) -> st.SearchStrategy[bytes]:
    """The content with a few bytes replaced, inserted or removed."""
    edits = st.tuples(st.integers(0, len(content)), st.integers(0, 3), st.binary(max_size=3))
    return edits.map(lambda edit: content[: edit[0]] + edit[2] + content[edit[0] + edit[1] :])


@given(st.integers(0, AMOUNT_MINOR_MAX), currencies)
def test_an_amount_is_written_as_the_specification_requires_and_read_back(amount_minor: int, currency: str) -> None:
    money = Money.of(amount_minor, currency)
    assert AMOUNT.fullmatch(money.amount)
    assert money.minor_in(currency) == amount_minor


@given(st.text("0123456789.-+e_ \n٣", max_size=24) | st.from_regex(AMOUNT, fullmatch=True), currencies)
def test_an_amount_is_read_exactly_or_not_at_all(text: str, currency: str) -> None:
    exact = Decimal(text).scaleb(CURRENCIES[currency].exponent) if AMOUNT.fullmatch(text) else None
    is_valid = exact is not None and exact == int(exact) <= AMOUNT_MINOR_MAX
    assert Money(text, currency).minor_in(currency) == (exact if is_valid else None)


@given(st.integers(0, 10**13))
def test_a_time_is_read_back_to_the_millisecond(time_ms: int) -> None:
    assert time_ns_of(time_text(time_ms * 10**6 + 999_999)) == time_ms * 10**6


@given(spliced(b"2026-02-28T23:59:59.123+03:00"))
def test_a_damaged_time_is_refused_or_read_as_a_time(content: bytes) -> None:
    time_ns = time_ns_of(content.decode("latin-1"))
    assert time_ns is None or time_ns % 10**6 == 0


def test_a_time_keeps_its_offset_and_needs_three_decimals() -> None:
    assert time_ns_of("1970-01-01T03:00:01.500+03:00") == 1_500_000_000
    assert {time_ns_of(text) for text in ("2026-01-01T00:00:00Z", "2026-02-30T00:00:00.000Z")} == {None}


@given(st.binary(), st.text())
def test_base64url_is_read_back_and_other_text_is_refused(content: bytes, text: str) -> None:
    assert from_base64url(base64url(content)) == from_base64url(base64url(content) + "==") == content
    assert from_base64url(text + "/") is None


def test_the_condition_of_the_specifications_fulfilment() -> None:
    assert (
        messages.condition_of("mhPUT9ZAwd-BXLfeSd7-YPh46rBWRNBiTCSWjpku90s")
        == "fH9pAYDQbmoZLPbvv3CSW2RfjU4jvM4ApG_fqGnR7Xs"
    )


@given(st.integers(0, 2**64 - 1), st.text("g.a1", max_size=300), st.text(max_size=128))
def test_a_packet_is_read_back_only_if_it_is_whole(amount_minor: int, address: str, note: str) -> None:
    packet = messages.pack_ilp(amount_minor, address, terms := replace(TERMS, note=note))
    assert messages.unpack_ilp(packet) == (amount_minor, terms)
    assert (
        messages.unpack_ilp(packet[:-1])
        is messages.unpack_ilp(packet + b"\x00")
        is messages.unpack_ilp(b"\x0c" + packet[1:])
        is None
    )


@given(st.binary() | spliced(messages.pack_ilp(1, "g.a", TERMS)))
def test_any_bytes_are_refused_or_read_as_a_packet(content: bytes) -> None:
    found = messages.unpack_ilp(content)
    assert found is None or messages.unpack_ilp(messages.pack_ilp(found[0], "", found[1])) == found


@given(st.data(), st.binary())
def test_a_signature_covers_the_headers_and_every_byte_of_the_body(data: st.DataObject, body: bytes) -> None:
    key, header = key_of("kibubu").public_key(), link.sign_jws(key_of("kibubu"), PROTECTED, body)
    assert link.verify_jws(key, header, body) == PROTECTED
    other = data.draw(spliced(body))
    assert (link.verify_jws(key, header, other) is None) == (other != body)
    damaged = data.draw(spliced(header.encode()) | values.map(encode_any)).decode(errors="surrogateescape")
    assert link.verify_jws(key, damaged, body) in (None, PROTECTED)


def encode_any(value: object) -> bytes:
    return json.dumps(value).encode()


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda one: type(one).__name__)
@given(data=st.data())
def test_a_damaged_message_is_refused_or_read_and_settles_nothing(example: object, data: st.DataObject) -> None:
    fields = json.loads(encode(example))
    changed = st.dictionaries(st.sampled_from([*fields, "extra"]), values).map(lambda one: encode_any(fields | one))
    body = data.draw(spliced(encode(example)) | changed)
    found = read_json(body, type(example))
    assert found is None or read_json(encode(found), type(example)) == found
    for path in ("/transfers/1", "/transfers/1/error"):
        assert result_of(Inbound("a", path, body, 0), "B" * 43).detail != "COMMITTED"


@given(st.text(max_size=128))
def test_a_body_is_compact_and_sorted_so_that_serialising_it_again_changes_nothing(note: str) -> None:
    body = encode(replace(REQUEST, note=note))
    assert body == json.dumps(json.loads(body), sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()
