"""Two tariffs side by side: what differs is told by amount, and what looks like a slip is marked."""

from __future__ import annotations

import re

import pytest

from node.payments.tariff_changes import tariff_changes
from node.payments.tariffs import tariff_of
from node.storage.tariff_files import SAMPLE_FOLDER

SAMPLE = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_text(encoding="utf-8")
NOW = tariff_of(SAMPLE.encode(), "now")
SEND_MONEY = SAMPLE[SAMPLE.index("[send_money]") : SAMPLE.index("[pay_till]")]


def send_money(old: str, new: str) -> str:
    """The sample with another row of this table alone."""
    assert old in SEND_MONEY
    return SAMPLE.replace(SEND_MONEY, SEND_MONEY.replace(old, new))


def without(table: str) -> str:
    return re.sub(rf"(?ms)^\[{re.escape(table)}\].*?(?=^\[|^#|\Z)", "", SAMPLE)


@pytest.mark.parametrize(
    ("text", "lines", "unusual"),
    [
        (SAMPLE, [], 0),
        (send_money("[101, 500, 7]", "[101, 500, 8]"), ["send_money 101-500: 7.00 -> 8.00"], 0),
        (send_money("[101, 500, 7]", "[101, 300, 7],[301, 500, 8]"), ["send_money 301-500: 7.00 -> 8.00"], 0),
        (send_money("[1, 100, 0]", "[1, 100, 2]"), ["send_money 1-100: 0.00 -> 2.00"], 0),
        (send_money("250000, 108", "150000, 108"), ["send_money 150001-250000: 108.00 -> no price"], 1),
        (send_money("250000, 108", "250000, 1080"), ["send_money 20001-250000: 108.00 -> 1,080.00"], 1),
        (send_money("stop_s = 0", "stop_s = 15"), ["send_money: may be stopped for 0 s -> 15 s"], 0),
        (without("cash_out"), ["cash_out: no price any more"], 1),
        (without("commission.cash_out"), ["commission.cash_out: no price any more"], 1),
        (SAMPLE.replace("excise_percent = 15", "excise_percent = 16"), ["excise_percent: 15 -> 16"], 0),
        (SAMPLE.replace("45001, 250000, 24, 84", "45001, 250000, 24, 90"),
         ["pay_bill 45001-250000: 24.00 and 84.00 by the payee -> 24.00 and 90.00 by the payee"], 0),
    ],
)  # fmt: skip
def test_each_change_is_told(text: str, lines: list[str], unusual: int) -> None:
    changes = tariff_changes(NOW, tariff_of(text.encode(), "next"))
    assert changes.lines == lines
    assert changes.unusual == lines[:unusual]


def test_a_currency_without_cents_and_without_prices_before() -> None:
    text = SAMPLE.replace('"KES"', '"UGX"').replace("ledger = 404", "ledger = 800")
    first = tariff_of(text.encode(), "first")
    line, ring = tariff_changes(None, first).lines
    assert ring.startswith("10 established accounts that each pass on a deposit of 101 minor units by send_money, ")
    assert line.startswith("the first prices in UGX: send_money, ")
    after = tariff_of(text.replace("[101, 500, 7]", "[101, 500, 8]").encode(), "next")
    assert tariff_changes(first, after).lines[0] == "send_money 101-500: 7 -> 8"
