"""PaySim data in other clothes: gzip, Parquet, quotes, Windows line ends, a byte order mark, columns in another order
or too many; and files that are large, small or one-sided."""

from __future__ import annotations

import gzip
from pathlib import Path

import numpy as np
import polars as pl
import pytest

from fraud import DataError
from fraud.fitting import QUICK
from fraud.paysim import train as training
from fraud.paysim.frames import readable
from fraud.paysim.history import History, Labels
from fraud.paysim.reading import STEP_MAX, Block, blocks, summarise
from fraud.paysim.train import PROGRESS_EVERY_S, Progress, train
from tests.fraud.paysim.test_train import GOOD, HEADER, read, silent
from tests.fraud.paysim.worlds import make

pytestmark = [pytest.mark.long, pytest.mark.unhurried]


@pytest.fixture(scope="module")
def frame() -> pl.DataFrame:
    return make("drain", 400, 14, 3, prevalence=8e-3)[0]


@pytest.fixture(scope="module")
def plain(frame: pl.DataFrame, tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("plain") / "plain.csv"
    frame.write_csv(path, float_precision=2)
    return path


def test_the_same_rows_in_any_clothes(frame: pl.DataFrame, plain: Path, tmp_path: Path) -> None:
    rows, block = read(plain)
    paths = [tmp_path / name for name in ("quoted.csv", "dos.csv", "bom.csv", "turned.csv", "more.csv", "data.parquet")]
    quoted, dos, bom, turned, more, parquet = paths
    frame.write_csv(quoted, float_precision=2, quote_style="always")
    frame.write_csv(dos, float_precision=2, line_terminator="\r\n")
    frame.write_csv(bom, float_precision=2, include_bom=True)
    frame.select(frame.columns[::-1]).write_csv(turned, float_precision=2)
    wider = frame.with_columns(note=pl.lit('a, "quoted" note'), other=pl.lit(7))
    wider.select("note", *frame.columns, "other").write_csv(more, float_precision=2)
    frame.write_parquet(parquet)
    for path in paths:
        there, same = read(path)
        assert np.array_equal(there, rows), path
        assert np.array_equal(same.fraud, block.fraud), path


def test_a_gzipped_file_is_unpacked_for_as_long_as_it_is_read(plain: Path, tmp_path: Path) -> None:
    packed = tmp_path / "plain.csv.gz"
    packed.write_bytes(gzip.compress(plain.read_bytes()))
    with readable(packed) as path:
        assert np.array_equal(read(path)[0], read(plain)[0])
    assert not path.exists()
    packed.write_bytes(packed.read_bytes()[:-2_000])
    with pytest.raises(DataError, match=r"plain.csv.gz: cannot be unpacked"):
        train(packed, tmp_path / "out", 1, QUICK, silent)
    assert not (tmp_path / "out").exists()


def test_a_parquet_file_that_is_none_and_one_with_bad_values(frame: pl.DataFrame, tmp_path: Path) -> None:
    path = tmp_path / "broken.parquet"
    path.write_bytes(b"PAR1 and nothing else")
    with pytest.raises(DataError, match=r"broken\.parquet: "):
        summarise(path)
    frame.with_columns(amount=pl.lit(float("nan"))).write_parquet(path)
    with pytest.raises(DataError, match="line 1: amount: must be a number"):
        summarise(path)
    frame.drop("amount").write_parquet(path)
    with pytest.raises(DataError, match="missing columns: amount"):
        summarise(path)
    frame.with_columns(step=pl.Series(range(len(frame), 0, -1))).write_parquet(path)
    with pytest.raises(DataError, match="rows must be in order of time"):
        summarise(path)


@pytest.mark.parametrize(
    ("first", "second", "complaint"),
    [
        (1, 1, "step: the file spans only 1 steps, and at least 10 are needed"),
        (1, 100, "no fraud before step 71: nothing to learn"),
    ],
)
def test_one_step_only_or_fraud_in_the_late_part_only(tmp_path: Path, first: int, second: int, complaint: str) -> None:
    path = tmp_path / "odd.csv"
    lines = [f"{first}{GOOD[1:]}"] * 5 + [f"{second}{GOOD[1:-1]}1"] * 3
    path.write_text("\n".join([HEADER, *lines]) + "\n", encoding="utf-8")
    with pytest.raises(DataError, match=complaint):
        train(path, tmp_path / "out", 1, QUICK, silent)
    assert not (tmp_path / "out").exists()


def test_no_fraud_in_the_late_part_has_nothing_to_evaluate_on(frame: pl.DataFrame, tmp_path: Path) -> None:
    path = tmp_path / "early.csv"
    last = frame["step"].max()
    kept = frame.with_columns(isFraud=pl.when(pl.col("step") > 0.6 * last).then(0).otherwise(pl.col("isFraud")))
    kept.write_csv(path, float_precision=2)
    with pytest.raises(DataError, match="nothing to evaluate on"):
        train(path, tmp_path / "out", 1, QUICK, silent)


def test_few_frauds_are_learned_from_all_the_same(frame: pl.DataFrame, tmp_path: Path) -> None:
    path = tmp_path / "few.csv"
    number = pl.col("isFraud").cum_sum()
    few = frame.filter((pl.col("isFraud") == 0) | (number % (frame["isFraud"].sum() // 12) == 0))
    assert 4 < few["isFraud"].sum() < 30
    few.write_csv(path, float_precision=2)
    report = train(path, tmp_path / "out", 1, QUICK, silent)["report"]
    assert 0 < report["auprc"] <= 1


# --- what does not grow with the file ---------------------------------------------------------------------------------


def test_a_sample_is_learned_from_and_probabilities_stay_those_of_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A fortieth of the honest rows and a part of the frauds: mean probability and share of fraud still agree."""
    path = tmp_path / "many.csv"
    make("drain", 1_500, 20, 4, prevalence=8e-3)[0].write_csv(path, float_precision=2)
    whole = train(path, tmp_path / "whole", 3, QUICK, silent)
    monkeypatch.setattr(training, "HONEST_ROWS_MAX", 2_500)
    monkeypatch.setattr(training, "FRAUD_ROWS_MAX", 60)
    monkeypatch.setattr(training, "PART_ROWS", 1_000)
    card = train(path, tmp_path / "sampled", 3, QUICK, silent)
    assert card["data"]["training_rows"] < 2_800 < whole["data"]["training_rows"]
    assert card["data"]["training_frauds"] < 90 < whole["data"]["training_frauds"]
    report = card["report"]
    assert (report["rows"], report["frauds"]) == (whole["report"]["rows"], whole["report"]["frauds"])
    assert report["calibration_error"] < report["prevalence"]
    assert report["auprc"] > 0.5 * whole["report"]["auprc"]


def test_a_sample_is_not_the_first_of_each_step(tmp_path: Path) -> None:
    """They have seen nothing of their step; a model of them alone would take honest haste for fraud."""
    path = tmp_path / "one.csv"
    rows = [f"1,TRANSFER,{number},C{number % 50},9000,0,C1,0,0,0" for number in range(1, 3_001)]
    path.write_text("\n".join([HEADER, *rows]) + "\n", encoding="utf-8")
    taken = np.flatnonzero(training._Sample(0.2, 1.0).takes(next(iter(blocks(path)))))
    assert len(taken) == pytest.approx(600, rel=0.15)
    assert taken.mean() == pytest.approx(1_500, rel=0.1)


def test_what_is_not_wanted_is_remembered_all_the_same(plain: Path) -> None:
    whole = next(iter(blocks(plain)))
    every = History(Labels.of(0, 335, 1 << 10), 1 << 10, 1 << 10).read(whole)
    wanted = np.arange(len(whole)) % 3 == 0
    history = History(Labels.of(0, 335, 1 << 10), 1 << 10, 1 << 10)
    halves = [np.arange(len(whole)) < 700, np.arange(len(whole)) >= 700]
    parts = [history.read(whole.take(np.flatnonzero(half)), wanted[half]) for half in halves]
    assert np.array_equal(np.concatenate(parts), every[wanted])


def test_a_row_keeps_its_place_in_the_draw_whatever_its_label(plain: Path) -> None:
    """Sampling by the draw must not know the label, or the sample would leak it."""

    def draws(path: Path) -> np.ndarray:
        return np.sort(np.concatenate([block.draw for block in blocks(path)]))

    block: Block = next(iter(blocks(plain)))
    assert len(np.unique(block.draw)) > 0.99 * len(block)
    turned = plain.with_name("turned.csv")
    pl.read_csv(plain).with_columns(isFraud=1 - pl.col("isFraud")).write_csv(turned, float_precision=2)
    assert np.array_equal(draws(plain), draws(turned))


def test_a_long_reading_says_how_far_it_is(plain: Path) -> None:
    said: list[str] = []
    clock = iter(range(0, 1_000, 15))  # seconds; two looks at it for each line that is said
    pace = Progress(said.append, "read", 900, lambda: float(next(clock)))
    for _ in range(4):
        pace(300)
    assert PROGRESS_EVERY_S == 30
    assert said == ["read 600 of 900 rows", "read 1,200 of 900 rows"]
    rows: list[int] = []
    assert summarise(plain, rows.append).rows == sum(rows)


def test_the_last_step_and_the_rows_of_one_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def rows_read(*steps: int) -> int:
        lines = [HEADER, *(f"{step}{GOOD[1:]}" for step in steps)]
        (tmp_path / "steps.csv").write_text("\n".join(lines) + "\n", encoding="utf-8")
        return sum(map(len, blocks(tmp_path / "steps.csv")))

    monkeypatch.setattr("fraud.paysim.reading.STEP_ROWS_MAX", 2)
    assert rows_read(1, STEP_MAX, STEP_MAX) == 3
    with pytest.raises(DataError, match="step: must be"):
        rows_read(1, STEP_MAX + 1)
    with pytest.raises(DataError, match="more than 2 rows in one step"):
        rows_read(1, 2, 2, 2)
