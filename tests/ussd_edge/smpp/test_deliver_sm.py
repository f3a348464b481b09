"""Incoming messages: every data_coding, every optional parameter, and bodies that are cut short."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest
from smpplib import gsm

from ussd_edge import septets
from ussd_edge.smpp.alphabets import ALPHABETS, GSM, GSM_OCTETS, decode, encode
from ussd_edge.smpp.connection import parse_deliver_sm
from ussd_edge.smpp.ussd import Delivered, LinkSettings, UssdReply, delivered, submitted

SETTINGS = LinkSettings("centre", 2775, "kibubu", "secret")
STEP = Delivered("254712000001", "384", 18, 77, "1", service_type="USSD")


def body(message: bytes = b"1", coding: int = 0, esm_class: int = 0, first: bytes = b"") -> bytes:
    mandatory = b"USSD\0\1\1+254712000001\0\0\x00384\0" + bytes([esm_class, 0, 0, 0, 0, 0, 0, coding, 0, len(message)])
    return mandatory + message + first + struct.pack(">HHB", 0x0501, 1, 18) + struct.pack(">HHH", 0x0204, 2, 77)


@pytest.mark.parametrize(
    ("codings", "octets", "text"),
    [
        ((0x00, 0x0F, 0x10, 0x20, 0x40, 0xC0, 0xF0, 0xF1), b"Ren\x05 INV\x117 \x00\x1be", "René INV_7 @€"),
        ((0x01,), b"INV_7@", "INV_7@"),
        ((0x02, 0x03, 0x04, 0x44, 0xF4), b"Ren\xe9_", "René_"),
        ((0x05,), b"\x82\xa0", "あ"),
        ((0x06,), b"\xb6", "Ж"),
        ((0x07,), b"\xe0", "א"),
        ((0x08, 0x18, 0x48, 0xE0), b"\x01\x69\x001", "ũ1"),
        ((0x0A,), b'\x1b$B$"\x1b(B', "あ"),
        ((0x0E,), b"\xb0\xa1", "가"),
        ((0x00,), b"\x1bA\xe9\x1b", "A\ufffd\ufffd"),
    ],
)
def test_text_is_decoded_by_its_data_coding(codings: tuple[int, ...], octets: bytes, text: str) -> None:
    assert {delivered(parse_deliver_sm(body(octets, coding)), SETTINGS).text for coding in codings} == {text}


@pytest.mark.parametrize("alphabet", ALPHABETS)
def test_no_data_coding_fails_on_any_octet(alphabet: str) -> None:
    assert all(decode(bytes(range(255)), coding, alphabet) for coding in range(256))


def test_gsm_alphabet_round_trips_and_agrees_with_smpplib() -> None:
    assert set(GSM_OCTETS) == septets.BASIC | septets.EXTENSION
    text = "".join(GSM_OCTETS)
    assert decode(encode(text, GSM), 0, GSM) == text
    known_to_smpplib = text.replace("§", "").replace("\f", "")
    assert encode(known_to_smpplib, GSM) == gsm.gsm_encode(known_to_smpplib)


def test_default_alphabet_applies_in_both_directions() -> None:
    settings = replace(SETTINGS, alphabet="latin1")
    step = delivered(parse_deliver_sm(body(b"Ren\xe9_")), settings)
    answer = submitted(UssdReply(step, step.text, ends=True), settings)
    assert (step.text, answer["short_message"], answer["data_coding"]) == ("René_", b"Ren\xe9_", 0)


@pytest.mark.parametrize("value", [b"", b"\4", b"a longer\0value"])
def test_every_optional_parameter_is_accepted(value: bytes) -> None:
    for tag in (*range(0x1500), 0x3FFF, 0xFFFF):
        assert delivered(parse_deliver_sm(body(first=struct.pack(">HH", tag, len(value)) + value)), SETTINGS) == STEP


def test_user_data_header_is_not_part_of_the_text() -> None:
    assert delivered(parse_deliver_sm(body(b"\5\0\3\7\1\x011", esm_class=0x40)), SETTINGS) == STEP


def test_body_that_ends_within_a_field_is_refused() -> None:
    whole = body()
    for length in set(range(len(whole))) - {len(whole) - 6, len(whole) - 11}:
        with pytest.raises(ValueError, match=r"past the end|not found"):
            parse_deliver_sm(whole[:length])


@pytest.mark.parametrize(("configured", "sent"), [(None, "USSD"), ("", ""), ("CMT", "CMT")])
def test_answer_has_the_service_type_of_the_request_or_the_setting(configured: str | None, sent: str) -> None:
    assert (
        submitted(UssdReply(STEP, "Done", ends=True), replace(SETTINGS, service_type=configured))["service_type"]
        == sent
    )
