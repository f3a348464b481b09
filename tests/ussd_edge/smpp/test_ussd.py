"""What one SMPP message holds."""

from __future__ import annotations

import pytest

from ussd_edge.septets import SCREEN_UCS2_CHARACTERS_MAX
from ussd_edge.smpp.alphabets import ALPHABETS, DEFAULT_CODING, UCS2_CODING
from ussd_edge.smpp.ussd import MESSAGE_BYTES_MAX, encoded


def test_a_full_message_is_whole_and_a_letter_more_is_cut() -> None:
    most = MESSAGE_BYTES_MAX
    assert encoded("a" * most)[0] == encoded("a" * (most + 1))[0] == b"a" * most


@pytest.mark.parametrize("alphabet", ALPHABETS)
def test_a_screen_that_is_too_long_for_ucs_2_loses_its_accents(alphabet):
    most = SCREEN_UCS2_CHARACTERS_MAX
    assert encoded("ọ" * most, alphabet) == (b"\x1e\xcd" * most, UCS2_CODING)
    assert encoded("ọ" * (most + 1), alphabet) == (b"o" * (most + 1), DEFAULT_CODING)


def test_a_french_menu_reaches_an_ascii_centre_whole():
    assert encoded("14 Téléphone perdu\n" * 9 + "0 £", "ascii")[0] == b"14 Telephone perdu\n" * 9 + b"0 ?"
