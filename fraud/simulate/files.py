"""Reads and writes a payment history as Parquet, with each payment's features and label in one row.

The file records its feature schema, and a file with another schema is refused.
"""

from __future__ import annotations

from itertools import chain
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from fraud import DataError
from fraud.paysim.frames import PARQUET, begins_with
from fraud.simulate.replay import OnProgress, SimulatedHistory, simulate_in_parts
from node.ledger import features as f

_SCHEMA_KEY = b"kibubu_feature_schema"
_FACTS = {
    "time_ns": ("times_ns", pa.int64()),
    "payer": ("payers", pa.int64()),
    "payee": ("payees", pa.int64()),
    "kind": ("kinds", pa.int8()),
    "paid_minor": ("amounts_minor", pa.int64()),
    "typology": ("typology", pa.int8()),
    "incident": ("cases", pa.int32()),
}
SCHEMA = pa.schema(
    [(name, kind) for name, (_, kind) in _FACTS.items()] + [("f_" + name, pa.float32()) for name in f.FEATURE_NAMES],
    metadata={_SCHEMA_KEY: str(f.FEATURE_SCHEMA)},
)


def write_simulated(path: Path, customers: int, days: int, seed: int, on_progress: OnProgress) -> int:
    """Simulate a history, write it to `path` atomically, and return the number of payments.

    Raises ValueError if there are too few customers or days.
    """
    partial = path.with_name(path.name + ".partial")
    parts = simulate_in_parts(customers, days, seed, on_progress)
    first = next(parts)
    rows = 0
    with pq.ParquetWriter(partial, SCHEMA, compression="zstd") as writer:
        for history in chain([first], parts):
            writer.write_table(_table(history))
            rows += len(history.typology)
    partial.replace(path)
    return rows


def _table(history: SimulatedHistory) -> pa.Table:
    facts = [pa.array(getattr(history, name), type=kind) for name, kind in _FACTS.values()]
    features = [pa.array(np.ascontiguousarray(history.features[:, k])) for k in range(f.FEATURE_COUNT)]
    return pa.Table.from_arrays(facts + features, schema=SCHEMA)


def read_history(path: Path) -> SimulatedHistory:
    """Read a history from Parquet.

    Raises DataError for a missing or invalid file, another feature schema, rows out of time order, or values that are
    not finite.
    """
    if not begins_with(path, PARQUET):
        raise DataError(f"{path}: is not Parquet; for a PaySim file, pass --format paysim")
    try:
        table = pq.read_table(path)
    except (OSError, pa.ArrowException) as error:
        raise DataError(f"{path}: {str(error).splitlines()[0]}") from error
    made_with = (table.schema.metadata or {}).get(_SCHEMA_KEY, b"").decode(errors="replace")
    if made_with == str(f.schema_of(f.SECOND_FEATURE_COUNT)):  # A constant column teaches a model nothing.
        made_with = str(f.FEATURE_SCHEMA)
        for name in SCHEMA.names[f.SECOND_FEATURE_COUNT - f.FEATURE_COUNT :]:
            if name not in table.schema.names:
                table = table.append_column(name, pa.array(np.zeros(table.num_rows, np.float32)))
    missing = [name for name in SCHEMA.names if name not in table.schema.names]
    if missing:
        raise DataError(f"{path}: missing columns: {', '.join(missing[:5])}")
    if made_with != str(f.FEATURE_SCHEMA):
        raise DataError(f"{path}: made with other features ({made_with or 'unnamed'}); make it again")
    if not table.num_rows:
        raise DataError(f"{path}: no payments in it")
    features = np.stack([table["f_" + name].to_numpy() for name in f.FEATURE_NAMES], axis=1).astype(np.float32)
    bad = np.argwhere(~np.isfinite(features))
    if len(bad):
        row, column = bad[0]
        raise DataError(f"{path}: row {row}: f_{f.FEATURE_NAMES[column]}: must be a finite number")
    facts = {field: table[name].to_numpy() for name, (field, _) in _FACTS.items()}
    backward = np.flatnonzero(np.diff(facts["times_ns"]) < 0)
    if len(backward):
        raise DataError(
            f"{path}: row {backward[0] + 1}: time_ns: earlier than the row before; must be in order of time"
        )
    return SimulatedHistory(features=features, **facts)
