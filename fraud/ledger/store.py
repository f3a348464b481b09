"""Payments and features of a log as far as it was read, in a folder: Parquet parts and the state behind them. Reading
goes on where it ended; a kill leaves at most a part that is written again."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from fraud.compiled import njit
from fraud.ledger.replay import PAID, FactsOf, LogEntry, Replay
from fraud.paysim.errors import DataError
from fraud.simulate.replay import History
from fraud.simulate.town import Typology
from node.ledger import features as f
from node.ledger.records import Records

PART_ROWS = 200_000
PAYMENTS_MAX = 4_000_000  # that a training looks at: the newest; older ones still count in the features
STATE, ARRAYS = "state.json", "state-{}.npz"
DAY_NS = 86_400_000_000_000
_HOUR = f.FEATURE_NAMES.index("hour_of_day")
_SCHEMA = pa.schema(
    [(name, pa.from_numpy_dtype(PAID[name])) for name in PAID.names or ()]
    + [("f_" + name, pa.float32()) for name in f.FEATURE_NAMES]
)


class HistoryFolder:
    """`cluster` names whose log it is. Raises DataError when the folder holds another's, or other features."""

    def __init__(self, path: Path, cluster: str, facts_of: FactsOf) -> None:
        self.path, self._cluster = path, cluster
        path.mkdir(parents=True, exist_ok=True)
        self.replay, self.parts = Replay(facts_of), list[str]()
        if (path / STATE).exists():
            self._open()

    def _open(self) -> None:
        try:
            state = json.loads((self.path / STATE).read_text(encoding="utf-8"))
            arrays = np.load(self.path / ARRAYS.format(state["position"]))
            columns, pending, pins = arrays["columns"], arrays["pending"], arrays["born_with_pin"]
        except (OSError, ValueError, KeyError) as error:
            raise DataError(f"{self.path}: cannot be read ({error}); remove it, and the log is read anew") from error
        if state["cluster"] != self._cluster:
            raise DataError(f"{self.path}: is of the cluster {state['cluster']}, this one is {self._cluster}")
        if state["feature_schema"] != f.FEATURE_SCHEMA:
            raise DataError(f"{self.path}: made with other features; remove it, and the log is read anew")
        self.parts = state["parts"]
        self.replay.position, self.replay.timestamp_ns = state["position"], state["timestamp_ns"]
        self.replay.columns, self.replay.born_with_pin = columns, set(pins.tolist())
        self.replay.pending = {row[0]: (row[1], row[2], row[3]) for row in pending.tolist()}
        self.replay.learn_currencies()

    def follow(self, pages: Iterable[list[LogEntry]]) -> int:
        """Take the log's pages in, from `replay.position` + 1 on; returns how many payments were new."""
        paid: list[Records] = []
        rows: list[Any] = []
        waiting = new = 0
        for page in pages:
            records, features = self.replay.take(page)
            paid.append(records)
            rows.append(features)
            waiting += len(records)
            if waiting >= PART_ROWS:
                new += self._keep(np.concatenate(paid), np.concatenate(rows))
                paid, rows, waiting = [], [], 0
        return new + (self._keep(np.concatenate(paid), np.concatenate(rows)) if paid else 0)

    def _keep(self, paid: Records, rows: Any) -> int:
        """The part first, then the state that names it; a kill between them leaves what the next start overwrites."""
        if len(paid):
            name = f"payments-{self.replay.position:012d}.parquet"
            columns = [pa.array(paid[name]) for name in PAID.names or ()]
            columns += [pa.array(np.ascontiguousarray(rows[:, k])) for k in range(f.FEATURE_COUNT)]
            pq.write_table(pa.Table.from_arrays(columns, schema=_SCHEMA), self.path / name, compression="zstd")
            self.parts.append(name)
        replay = self.replay
        pending = [(reference, *rest) for reference, rest in replay.pending.items()]
        arrays = self.path / ARRAYS.format(replay.position)
        np.savez(
            arrays, columns=replay.columns, pending=np.array(pending, np.int64).reshape(-1, 4),
            born_with_pin=np.array(sorted(replay.born_with_pin), np.int64),
        )  # fmt: skip
        state = {
            "cluster": self._cluster, "feature_schema": f.FEATURE_SCHEMA, "position": replay.position,
            "timestamp_ns": replay.timestamp_ns, "parts": self.parts,
        }  # fmt: skip
        partial = self.path / (STATE + ".partial")
        partial.write_text(json.dumps(state, indent=1), encoding="utf-8")
        partial.replace(self.path / STATE)
        for old in self.path.glob(ARRAYS.format("*")):
            if old != arrays:
                old.unlink()
        return len(paid)

    def history(self, labels: Mapping[bytes, bool], maturity_days: float) -> History:
        """What can be learned from: payments older than the maturity, fraud where a label says so, honest otherwise.
        Held ones count only with a label: nobody knows what they would have been. Raises DataError."""
        until_ns = self.replay.timestamp_ns - int(maturity_days * DAY_NS)
        paid, rows = self._newest(until_ns)
        if not len(paid):
            raise DataError(f"the ledger holds no payment that is older than {maturity_days:g} days")
        ids = [
            (int(hi) << 64 | int(lo)).to_bytes(16, "big") for hi, lo in zip(paid["id_hi"], paid["id_lo"], strict=True)
        ]
        known_labels = [labels.get(one) for one in ids]
        fraud = np.array([one is True for one in known_labels])
        kept = np.flatnonzero((paid["held"] == 0) | np.array([one is not None for one in known_labels]))
        paid, rows, fraud = paid[kept], rows[kept], fraud[kept]
        _set_local_hours(rows, self.replay.columns[paid["payer"], f.LEDGER], paid["time_ns"].copy())
        return History(
            features=rows,
            typology=np.where(fraud, int(Typology.FOUND), 0).astype(np.int8),
            times_ns=paid["time_ns"], amounts_minor=paid["amount_minor"], payers=paid["payer"], payees=paid["payee"],
            kinds=paid["kind"].astype(np.int8),
            cases=np.where(fraud, paid["payer"], 0).astype(np.int32),  # an incident is what one payer lost
        )  # fmt: skip

    def _newest(self, until_ns: int) -> tuple[Records, Any]:
        paid, rows, count = [np.zeros(0, PAID)], [np.zeros((0, f.FEATURE_COUNT), np.float32)], 0
        for name in reversed(self.parts):
            table = pq.read_table(self.path / name, filters=[("time_ns", "<=", until_ns)])
            records = np.zeros(table.num_rows, PAID)
            for column in PAID.names or ():
                records[column] = table[column].to_numpy()
            names = ["f_" + feature for feature in f.FEATURE_NAMES]
            features = np.stack([table[feature].to_numpy() for feature in names], axis=1)
            paid.insert(1, records)
            rows.insert(1, features.astype(np.float32, copy=False))
            count += len(records)
            if count >= PAYMENTS_MAX:
                break
        return np.concatenate(paid)[-PAYMENTS_MAX:], np.concatenate(rows)[-PAYMENTS_MAX:]


@njit
def _set_local_hours(rows: Any, ledgers: Any, times_ns: Any) -> None:
    """Parts that release 0.1.0 wrote have Nairobi's hour in every currency."""
    for i in range(len(rows)):
        rows[i, _HOUR] = f.local_hour(ledgers[i], times_ns[i])
