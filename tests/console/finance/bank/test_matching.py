"""Which pairs match automatically, and which are only suggested."""

import pytest

from console.finance.bank import matching
from console.finance.bank.matching import Item, matches, suggestions
from console.limits import MATCH_DAYS_MAX, SUGGESTION_DAYS_MAX
from tests.console.finance.bank.desk import day


def line(text="", number=10, minor=500, key="1", reference=""):
    return Item(key, day(number), minor, reference, text)


def entry(reference="", number=10, minor=500, key="i"):
    return Item(key, day(number), minor, reference, "Duka 20001")


@pytest.mark.parametrize(
    ("one", "other", "verdict"),
    [
        (line("Float FT26359 Njeri"), entry("ft 26359"), "match"),
        (line("REF:FT26359|NJERI"), entry("FT/26359"), "match"),
        (line("Deposit", reference="dep 4471"), entry("DEP-4471"), "match"),
        (line("FT26359", 10 + MATCH_DAYS_MAX), entry("FT26359"), "match"),
        (line("FT26359", 10 - MATCH_DAYS_MAX), entry("FT26359"), "match"),
        (line("FT26359", 11 + MATCH_DAYS_MAX), entry("FT26359"), "suggestion"),
        (line("FT26359", 11 + SUGGESTION_DAYS_MAX), entry("FT26359"), "none"),
        (line("Float FT 2635-9 Njeri", 20), entry("ft26359"), "suggestion"),
        *((line(f"Paid DEP-4471{mark}02"), entry("DEP-4471"), "suggestion") for mark in "-/._"),
        (line("Cash deposit"), entry("Cash deposit"), "suggestion"),
        (line("Cash deposit", -190), entry("Cash deposit"), "none"),
        (line("Agent 20001"), entry("Agent 20001"), "suggestion"),
        (line("Deposit 10/11/2026"), entry("Deposit 10/11/2026"), "suggestion"),
        (line("Deposit 500"), entry("Deposit 500"), "suggestion"),
        (line("No 123", 20), entry("123"), "suggestion"),
        (line("FT263590", 20), entry("FT26359"), "none"),
        (line("FT26359", minor=501), entry("FT26359"), "none"),
        (line("FT26359", minor=-500), entry("FT26359"), "none"),
        (line(), entry(), "suggestion"),
        (line(number=11 + MATCH_DAYS_MAX), entry(), "none"),
    ],
)
def test_only_a_whole_distinctive_reference_on_a_near_day_matches(one, other, verdict):
    found = "match" if matches([one], [other]) else "suggestion" if suggestions([one], [other]) else "none"
    assert found == verdict


def test_a_pair_with_a_rival_does_not_match():
    assert not matches([line("FT26359"), line("FT26359", key="2")], [entry("FT26359")])
    assert not matches([line("FT26359")], [entry("FT26359", key=key) for key in "ijk"])


def test_a_reference_outranks_a_nearer_day_and_no_item_is_suggested_twice():
    lines, entries = [line(key="2"), line("No 123", 20)], [entry("123"), entry(number=12, key="j")]
    assert [(one.id, other.id) for one, other in suggestions(lines, entries)] == [("1", "i"), ("2", "j")]


def test_suggestions_read_each_text_once_however_many_entries_have_the_amount(monkeypatch):
    calls = []
    monkeypatch.setattr(matching, "normalise", lambda text: calls.append(text) or text)
    lines = [line("Cash deposit by Njeri at Voi", key=str(number)) for number in range(20)]
    entries = [entry(f"FT26{number}", key=str(number)) for number in range(200)]
    assert len(suggestions(lines, entries)) == 20
    assert len(calls) < len(lines) * len(entries)
