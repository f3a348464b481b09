"""Local time is defined once. Elsewhere a moment is read on a country's clock, or is plainly UTC."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from kibubu_client.country_clock import COUNTRY_CLOCKS
from kibubu_client.currencies import CURRENCIES, RELEASED_CURRENCIES

ROOT = Path(__file__).parents[2]
PACKAGES = ("cluster", "fraud", "kibubu_shared", "kibubu_client", "node", "ussd_edge")
# A receipt's letters keep the offsets that they were given by, or they would no longer lead back.
DEFINITIONS = {"kibubu_client/country_clock.py", "node/payments/receipts.py"}
SECOND_CLOCKS = {  # what gives one away, and an example
    r"\btimezone\(": "LOCAL_TIME = timezone(offset)",
    r"timedelta\((hours=3|minutes=(120|180))\)": "utc_offset: timedelta = timedelta(hours=3)",
    r"(fromtimestamp|now)\(.*\) [+-] [\w.]*(offset|LOCAL)": "datetime.fromtimestamp(s, UTC) + tariff.utc_offset",
    r"UTC_OFFSET\w* = ": "UTC_OFFSET_H = 3",
    r"utc_offset\w*: .* = -?\d": "utc_offset_minutes: int = 180",
    r"\bClock\(-?\d": "NAIROBI = Clock(180)",
    r"(time_ns\(\)|now_ns) // \(?_?(DAY_|86_?400)": "day = view.time_ns() // (DAY_S * NS)",
    r"UTC\)\.date\(\)": "datetime.now(UTC).date()",
    r"zoneinfo|pytz|\.astimezone\(\)|\.localtime\(|\.mktime\(|\.today\(\)": "from zoneinfo import ZoneInfo",
}


def second_clocks(source: str) -> list[str]:
    return [found[0] for pattern in SECOND_CLOCKS for found in re.finditer(pattern, source)]


def test_there_is_no_second_definition_of_local_time() -> None:
    found = {
        str(path.relative_to(ROOT)): signs
        for package in PACKAGES
        for path in (ROOT / package).rglob("*.py")
        if (signs := second_clocks(path.read_text(encoding="utf-8")))
    }
    assert set(found) == DEFINITIONS, f"use kibubu_client.country_clock.clock_of(currency): {found}"


@pytest.mark.parametrize("line", SECOND_CLOCKS.values())
def test_a_planted_one_is_found(line: str) -> None:
    assert second_clocks(line)


def test_each_country_has_its_clock_for_good() -> None:
    """Stored days ended by these; and the fraud model's hour counters fit only whole hours."""
    assert set(COUNTRY_CLOCKS) == set(RELEASED_CURRENCIES) - {"USD", "EUR"}
    assert {one: CURRENCIES[one].clock.offset_minutes / 60 for one in RELEASED_CURRENCIES} == {
        "GHS": 0, "NGN": 1, "ZAR": 2, "RWF": 2, "ZMW": 2, "MWK": 2, "MZN": 2, "LSL": 2, "SZL": 2, "KES": 3, "UGX": 3,
        "TZS": 3, "USD": 3, "EUR": 3,
    }  # fmt: skip
