"""What one SMPP message holds."""

from __future__ import annotations

import pytest

from ussd_edge.smpp.ussd import MESSAGE_BYTES_MAX, encoded


@pytest.mark.parametrize(("letter", "octets"), [("a", b"a"), ("ọ", b"\x1e\xcd")])
def test_a_full_message_is_whole_and_a_letter_more_is_cut(letter: str, octets: bytes) -> None:
    most = MESSAGE_BYTES_MAX // len(octets)
    assert encoded(letter * most)[0] == encoded(letter * (most + 1))[0] == octets * most
