"""The journeys, screen by screen, as text files that a person can read."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.ussd_edge.catalogue_sources import TRANSLATED
from tests.ussd_edge.golden import currency_of, journeys, lived, lived_anew, town_journeys, written_anew
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import Nalo
from ussd_edge.limits import SCREEN_SEPTETS_MIN
from ussd_edge.septets import length

SUMS = re.compile(r"[0-9,]+\.[0-9]{2}")


@pytest.mark.parametrize("path", journeys(), ids=lambda path: path.stem)
def test_a_journey_shows_these_screens(path: Path) -> None:
    stored = path.read_text(encoding="utf-8")
    prose, _, rest = stored.partition("\n\n")
    assert len(prose) > 40, "a journey opens with what happens in it"
    assert rest.startswith(">\nCON Kibubu"), "it begins with the dialling"
    assert written_anew(stored, currency_of(path)) == stored, (
        "`python -m tests.ussd_edge.golden` writes it anew; then read the difference"
    )


def test_the_five_journeys_are_there_and_a_changed_screen_is_found() -> None:
    names = {path.stem for path in journeys()}
    assert {"send-money", "pay-till", "pay-bill", "airtime-own", "airtime-other", "balance"} <= names
    stored = journeys()[0].read_text(encoding="utf-8")
    assert written_anew(stored.replace("Kibubu", "Kibubo", 1)) == stored


@pytest.mark.parametrize("path", town_journeys(), ids=lambda path: path.stem)
async def test_a_journey_on_the_real_ledger_shows_these_screens(path: Path, streets: Streets) -> None:
    stored = path.read_text(encoding="utf-8")
    assert await lived_anew(stored, streets) == stored
    streets.town.check()


@pytest.mark.parametrize("path", town_journeys(), ids=lambda path: path.stem)
async def test_it_ends_alike_on_the_smallest_screen_where_the_edge_keeps_the_path(path: Path, streets: Streets) -> None:
    """The journeys take the other languages in turn."""
    stored, language = path.read_text(encoding="utf-8"), TRANSLATED[town_journeys().index(path) % len(TRANSLATED)]
    english = [part for part in stored.split("\n\n") if "\nCON " in part or "\nEND " in part]
    screens = [shown async for _, shown in lived(stored, streets, Nalo, language) if shown]
    for shown, expected in zip(screens, english, strict=True):
        assert length(shown.text) <= SCREEN_SEPTETS_MIN
        if "\n98 " not in shown.text:
            assert shown.ends == ("\nEND " in expected), shown.text
            assert set(SUMS.findall(shown.text)) == set(SUMS.findall(expected)), shown.text
