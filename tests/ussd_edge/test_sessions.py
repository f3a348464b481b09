"""Sealed sessions: edges of different releases share a store, so each reads what the other wrote."""

from __future__ import annotations

import msgspec
import pytest

from ussd_edge.limits import INPUT_CHARACTERS_MAX
from ussd_edge.menu.answers import Offer
from ussd_edge.menu.marks import Challenged, InputResult, Mark, StaleQuote, Stoppable, WrongPin
from ussd_edge.sessions import DroppedSession, Origin, Sealer, StoredSession

SEALER, ORIGIN = Sealer(b"k" * 32), Origin("hubtel", "s1")
RELEASED = [(WrongPin(2), "\x182"), (StaleQuote(), "\x18q"), (Challenged(3), "\x1a3"), (Stoppable(120), "\x19120")]


@pytest.mark.parametrize(("mark", "stored"), RELEASED)
def test_marks_are_read_and_written_as_released(mark: Mark, stored: str) -> None:
    path = ["1", "", "500", stored]
    released = {"o": ["hubtel", "s1"], "i": path, "t": 5, "d": ["hubtel", "s1", path]}
    kept = StoredSession(ORIGIN, ("1", "", "500", mark), 5, DroppedSession(ORIGIN, ("1", "", "500", mark)))
    assert SEALER.open(SEALER.seal_plain(released), now_ms=5, age_ms_max=0) == kept
    written = SEALER.open_plain(SEALER.seal(kept), now_ms=5, age_ms_max=0)
    assert written is not None
    assert written | {"d": written["d"][:3]} == released


@pytest.mark.parametrize("typed", [stored for _, stored in RELEASED] + ['\x18t{"permit":"x"}'])
def test_a_text_never_comes_back_as_a_mark(typed: str) -> None:
    sealed = SEALER.seal(StoredSession(ORIGIN, (typed, "1"), 5))
    assert SEALER.open(sealed, now_ms=5, age_ms_max=0) == StoredSession(ORIGIN, ("", "1"), 5)


def test_a_turn_comes_back_and_is_too_long_for_an_edge_that_would_misread_what_follows_it() -> None:
    path = (InputResult(), InputResult("Text", ("9", "5"), "permit", "digest"))
    kept = StoredSession(ORIGIN, path, 5, DroppedSession(ORIGIN, path, recap="Not paid yet."), recap="Sent.")
    assert SEALER.open(SEALER.seal(kept), now_ms=5, age_ms_max=0) == kept
    written = SEALER.open_plain(SEALER.seal(kept), now_ms=5, age_ms_max=0)
    assert written is not None
    assert len(written["i"][0]) > INPUT_CHARACTERS_MAX


def test_an_offer_keeps_the_field_names_that_earlier_releases_store() -> None:
    assert msgspec.to_builtins(Offer(redirect=("12",)))["goes_on"] == ("12",)
    assert msgspec.convert({"goes_on": ["12"]}, Offer).redirect == ("12",)
