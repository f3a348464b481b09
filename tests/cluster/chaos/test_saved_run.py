"""What a run is judged by is what its file holds: the same problems before and after, and a changed file is found."""

from __future__ import annotations

import zipfile
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from cluster.chaos.checker.payments import check_payments
from cluster.chaos.checker.records import Outcome
from cluster.chaos.command import chaos
from cluster.chaos.customers import CustomerPayment
from cluster.chaos.saved_run import SavedRun, load, save
from tests.chaos.synthetic import synthesize
from tests.cluster.chaos.test_payments_checker import LIES, right

PAID = CustomerPayment("254731000001", "254731000002", 1_700, "ussd", Outcome.ACKNOWLEDGED, moved=True, waited_s=0.25)


@pytest.fixture(scope="module")
def saved(tmp_path_factory: pytest.TempPathFactory) -> SavedRun:
    transfers = synthesize(tmp_path_factory.mktemp("ledger"), transfers=200, seed=1)
    return SavedRun(transfers, right(), [PAID], Counter({PAID.key: 1}))


def judged(file: Path) -> tuple[int, str]:
    done = CliRunner().invoke(chaos, ["--check", str(file)])
    return done.exit_code, done.output


def test_it_comes_back_as_it_was(saved: SavedRun, tmp_path: Path) -> None:
    save(saved, tmp_path / "history.npz")
    again = load(tmp_path / "history.npz")
    assert (list(again.payments.attempts), again.payments.rows) == (saved.payments.attempts, saved.payments.rows)
    assert again.payments.seen == saved.payments.seen
    assert (again.payments.own, again.payments.holds) == (saved.payments.own, saved.payments.holds)
    assert (again.paid, again.moved) == ([PAID], saved.moved)
    assert again.transfers.own_accounts == saved.transfers.own_accounts
    assert np.array_equal(again.transfers.operations, saved.transfers.operations)
    code, printed = judged(tmp_path / "history.npz")
    assert (code, "attempts and events of payments" in printed) == (0, True), printed


@pytest.mark.parametrize("name", LIES)
def test_every_lie_about_payments_is_found_in_the_file_too(saved: SavedRun, tmp_path: Path, name: str) -> None:
    rule, plant = LIES[name]
    save(SavedRun(saved.transfers, plant()), tmp_path / "lie.npz")
    assert check_payments(load(tmp_path / "lie.npz").payments).counts == check_payments(plant()).counts
    code, printed = judged(tmp_path / "lie.npz")
    assert (code, f"PROBLEM {rule}" in printed) == (1, True), printed


def _told_more(arrays: dict[str, Any]) -> None:
    arrays["told.amount_minor"][0] += 1


def _moved_twice(arrays: dict[str, Any]) -> None:
    arrays["moved.numbers"][0, 1] = 2


@pytest.mark.parametrize(
    ("change", "found"),
    [
        (_told_more, "the answer about a payment differs from the log"),
        (_moved_twice, "from 254731000001 to 254731000002: moved 2 times, must be 1"),
    ],
)
def test_one_number_that_is_changed_in_a_file_is_found(
    saved: SavedRun, tmp_path: Path, change: Callable[[dict[str, Any]], None], found: str
) -> None:
    save(saved, tmp_path / "history.npz")
    arrays = dict(np.load(tmp_path / "history.npz"))
    change(arrays)
    np.savez(tmp_path / "changed.npz", **arrays)
    code, printed = judged(tmp_path / "changed.npz")
    assert (code, found in printed) == (1, True), printed


def test_a_file_of_before_says_that_it_holds_transfers_alone(saved: SavedRun, tmp_path: Path) -> None:
    save(saved, tmp_path / "history.npz")
    arrays = {name: one for name, one in np.load(tmp_path / "history.npz").items() if "." not in name}
    np.savez(tmp_path / "old.npz", **arrays)
    code, printed = judged(tmp_path / "old.npz")
    assert (code, "the file holds no payments, so only transfers were checked" in printed) == (0, True)


def test_what_is_no_history_is_refused_by_name(tmp_path: Path) -> None:
    (tmp_path / "text.npz").write_text("no", encoding="utf-8")
    np.savez(tmp_path / "other.npz", something=np.zeros(3))
    with zipfile.ZipFile(tmp_path / "empty.npz", "w"):
        pass
    for name in ("text", "other", "empty"):
        code, printed = judged(tmp_path / f"{name}.npz")
        assert (code, "no saved history" in printed) == (1, True), printed
