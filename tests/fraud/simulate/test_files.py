"""A history as a Parquet file."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

from fraud import DataError
from fraud.simulate import SimulatedHistory
from fraud.simulate.files import read_history, write_simulated
from node.ledger.features import FEATURE_NAMES, schema_of
from tests.fraud.test_train import silent


def test_a_history_goes_through_a_file(history: SimulatedHistory, tmp_path: Path) -> None:
    path = tmp_path / "h.parquet"
    assert write_simulated(path, 2_500, 30, 3, silent) == len(history.typology)
    read = read_history(path)
    for name in SimulatedHistory.__slots__:
        assert np.array_equal(getattr(read, name), getattr(history, name)), name


def test_a_history_with_the_features_of_release_0_3_is_still_read(tmp_path: Path) -> None:
    write_simulated(path := tmp_path / "h.parquet", 300, 12, 3, silent)
    expected = read_history(path).features
    expected[:, 64:] = 0
    table = pq.read_table(path).drop_columns(["f_" + name for name in FEATURE_NAMES[64:]])
    pq.write_table(table.replace_schema_metadata({"kibubu_feature_schema": str(schema_of(64))}), path)
    assert np.array_equal(read_history(path).features, expected)


def test_a_file_that_is_no_history_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "h.parquet"
    with pytest.raises(DataError, match=r"h\.parquet: No such file"):
        read_history(path)
    for content, complaint in ((b"step,type,amount", "pass --format paysim"), (b"PAR1 and no more", "Parquet")):
        path.write_bytes(content)
        with pytest.raises(DataError, match=complaint):
            read_history(path)
    write_simulated(path, 300, 12, 3, silent)
    table = pq.read_table(path)
    missing = np.full(len(table), np.nan, np.float32)
    for broken, complaint in (
        (table.drop_columns(["payer"]), "missing columns: payer"),
        (table.replace_schema_metadata({}), "made with other features"),
        (table.slice(0, 0), "no payments in it"),
        (table.take(list(range(table.num_rows))[::-1]), "must be in order of time"),
        (
            table.set_column(7, table.schema.field(7), [missing]),
            "f_amount_minor: must be",
        ),
    ):
        pq.write_table(broken, path)
        with pytest.raises(DataError, match=complaint):
            read_history(path)
