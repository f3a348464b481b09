"""What the features of a few PaySim rows show."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from fraud.paysim import features as extra
from fraud.paysim.history import FEATURE_NAMES
from node.ledger import features as node
from tests.fraud.paysim.test_train import HEADER, read

pytestmark = [pytest.mark.long, pytest.mark.unhurried]


def test_the_first_features_are_the_nodes_own() -> None:
    assert FEATURE_NAMES[: node.FIRST_FEATURE_COUNT] == node.FEATURE_NAMES[: node.FIRST_FEATURE_COUNT]
    assert len(set(FEATURE_NAMES)) == len(FEATURE_NAMES) == node.FIRST_FEATURE_COUNT + extra.COUNT


def ledger(tmp_path: Path, *lines: str) -> list[dict[str, float]]:
    path = tmp_path / "rows.csv"
    path.write_text("\n".join([HEADER, *lines]) + "\n", encoding="utf-8")
    return [dict(zip(FEATURE_NAMES, row.tolist(), strict=True)) for row in read(path)[0]]


def test_money_that_passes_through_is_seen(tmp_path: Path) -> None:
    first, through, back = ledger(
        tmp_path,
        "30,TRANSFER,900,C1,1000,0,C2,0,0,0",
        "32,CASH_OUT,900,C2,900,0,C3,0,0,0",
        "33,TRANSFER,10,C2,500,0,C1,0,0,0",
    )
    assert (first["payee_is_new"], first["hour_of_day"], first["pair_payments"]) == (1, 6, 0)
    assert first["share_of_available"] == pytest.approx(0.9, rel=1e-3)
    assert (through["takes_all"], through["received"], through["s_since_in"]) == (1, 1, 7_200)
    assert through["amount_to_last_in"] == pytest.approx(1, rel=1e-3)
    assert through["last_in_share"] == pytest.approx(0.9, rel=1e-3)
    assert through["last_in_oddness"] > 0.5
    assert back["back_payments"] == 1
    assert back["quick_out_share"] == pytest.approx(0.5)


def test_money_that_goes_on_under_another_name_is_seen(tmp_path: Path) -> None:
    """Where nearly every sender's name is new, only the amount links a transfer to the withdrawal behind it."""
    sent, other, out = ledger(
        tmp_path, "30,TRANSFER,912.34,C1,1000,0,C2,0,0,0", "30,CASH_OUT,5,C3,5,0,C4,0,0,0",
        "31,CASH_OUT,912.34,C5,950,0,C4,0,0,0",
    )  # fmt: skip
    assert [row["same_transfers"] for row in (sent, other, out)] == [0, 0, 1]
    assert (sent["h_since_same_transfer"], out["h_since_same_transfer"]) == (extra.NEVER_H, 1)
    assert out["left_minor"] == 3_766


def test_an_amount_is_measured_against_the_payers_habit_in_any_type(tmp_path: Path) -> None:
    """Who pays four times what others pay in shops is thought to send four times what others send."""
    lines = []
    for step in range(20):
        for name, factor in (("C1", 1), ("C2", 4)):
            lines.append(f"{step},PAYMENT,{100 * factor},{name},90000,0,M1,0,0,0")
            lines.append(f"{step},TRANSFER,{1_000 * factor},C3,90000,0,C4,0,0,0")
    both = [f"30,TRANSFER,4000,{name},90000,0,C9,0,0,0" for name in ("C1", "C2")]
    first, second = sorted(row["amount_to_habit"] for row in ledger(tmp_path, *lines, *both)[-2:])
    assert first == pytest.approx(0.0, abs=0.15)
    assert second == pytest.approx(np.log(4), abs=0.15)


def test_within_a_step_money_arrives_before_it_leaves(tmp_path: Path) -> None:
    out, into = "32,CASH_OUT,900,C2,900,0,C3,0,0,0", "32,TRANSFER,900,C1,1000,0,C2,0,0,0"
    for number, lines in enumerate(((out, into), (into, out))):
        folder = tmp_path / str(number)
        folder.mkdir()
        first, second = ledger(folder, *lines)
        assert (first["received"], second["received"], second["s_since_in"]) == (0, 1, 0)


def test_every_number_is_a_number_whatever_the_balances(tmp_path: Path) -> None:
    for row in ledger(
        tmp_path,
        "1,TRANSFER,0,C1,-5,0,C2,-7,0,0",
        "1,CASH_IN,1e13,C1,1e13,0,C2,0,0,0",
        "9,PAYMENT,0.01,C1,0,0,M2,0,0,0",
        "9,DEBIT,5,C1,3,0,C1,0,0,0",
        "9000,TRANSFER,5,C1,3,0,C2,0,0,0",
    ):
        assert all(np.isfinite(value) for value in row.values()), row
