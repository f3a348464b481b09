"""Caches the replayed payments and features of a log in a folder, as Parquet files plus the replay state.

Reading resumes where it stopped. After a crash, at most one Parquet file is written again.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from fraud.currencies import rows_in_kes
from fraud.ledger.labelling import Verdicts, records_of
from fraud.ledger.replay import PAID, FactsOf, LogEntry, Replay
from fraud.paysim.errors import DataError
from fraud.simulate.population import Typology
from fraud.simulate.replay import SimulatedHistory
from kibubu_client.currencies import currency_of_ledger
from kibubu_client.default_amounts import KES_REFERENCE_MINOR, reference_minor
from node.ledger import features as f
from node.ledger.records import Records

PART_ROWS = 200_000
PAYMENTS_MAX = 4_000_000  # with more unlabelled payments than this, training uses a weighted sample
STATE, ARRAYS = "state.json", "state-{}.npz"
DAY_NS = 86_400_000_000_000
_EARLIER_SCHEMAS = [schema for schema in f.COUNTS_BY_SCHEMA if schema != f.FEATURE_SCHEMA]
_SCHEMA = pa.schema(
    [(name, pa.from_numpy_dtype(PAID[name])) for name in PAID.names or ()]
    + [("f_" + name, pa.float32()) for name in f.FEATURE_NAMES]
)


class HistoryFolder:
    """The cached history of one cluster.

    Raises DataError if the folder belongs to another cluster or feature schema.
    """

    def __init__(self, path: Path, cluster: str, facts_of: FactsOf) -> None:
        self.path, self._cluster = path, cluster
        path.mkdir(parents=True, exist_ok=True)
        self.replay, self.parts = Replay(facts_of), list[str]()
        self.differing = 0  # how many payments in `follow` had features that differ from the scored ones
        if (path / STATE).exists():
            self._open()

    def _open(self) -> None:
        try:
            state = json.loads((self.path / STATE).read_text(encoding="utf-8"))
            with np.load(self.path / ARRAYS.format(state["position"])) as stored:
                arrays = dict(stored)
            columns, pending, pins = arrays["columns"], arrays["pending"], arrays["born_with_pin"]
        except (OSError, ValueError, KeyError) as error:
            raise DataError(
                f"{self.path}: cannot be read ({error}); remove the folder so that the log is read again"
            ) from error
        if state["cluster"] != self._cluster:
            raise DataError(
                f"{self.path}: belongs to the cluster {state['cluster']}, but this cluster is {self._cluster}"
            )
        if state["feature_schema"] in _EARLIER_SCHEMAS:  # The newer features need the log to be read again.
            for file in (self.path / STATE, *self.path.glob("payments-*.parquet")):
                file.unlink()
            return
        if state["feature_schema"] != f.FEATURE_SCHEMA:
            raise DataError(
                f"{self.path}: was made with other features; remove the folder so that the log is read again"
            )
        self.parts = state["parts"]
        self.replay.position, self.replay.timestamp_ns = state["position"], state["timestamp_ns"]
        self.replay.columns, self.replay.born_with_pin = columns, set(pins.tolist())
        self.replay.pending = {row[0]: (row[1], row[2], row[3]) for row in pending.tolist()}
        self.replay.rules = state["rules"]
        self.replay.recent.restore(arrays)

    def follow(self, pages: Iterable[list[LogEntry]]) -> int:
        """Replay and store the log's pages, starting at `replay.position` + 1. Returns the number of new payments."""
        paid: list[Records] = []
        rows: list[Any] = []
        waiting = new = 0
        for page in pages:
            records, features = self.replay.take(page)
            paid.append(records)
            rows.append(features)
            waiting += len(records)
            self.differing += int(records["differs"].sum())
            new += int((records["answer"] == 0).sum())
            if waiting >= PART_ROWS:
                self._keep(np.concatenate(paid), np.concatenate(rows))
                paid, rows, waiting = [], [], 0
        if paid:
            self._keep(np.concatenate(paid), np.concatenate(rows))
        return new

    def _keep(self, paid: Records, rows: Any) -> None:
        """Write a Parquet file and then the state that lists it.

        After a crash between the two, the file is overwritten.
        """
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
            born_with_pin=np.array(sorted(replay.born_with_pin), np.int64), **replay.recent.arrays(),
        )  # fmt: skip
        state = {
            "cluster": self._cluster, "feature_schema": f.FEATURE_SCHEMA, "position": replay.position,
            "timestamp_ns": replay.timestamp_ns, "parts": self.parts, "rules": replay.rules,
        }  # fmt: skip
        partial = self.path / (STATE + ".partial")
        partial.write_text(json.dumps(state, indent=1), encoding="utf-8")
        partial.replace(self.path / STATE)
        for old in self.path.glob(ARRAYS.format("*")):
            if old != arrays:
                old.unlink()

    def history(self, labels: Mapping[bytes, bool], maturity_days: float, *, in_kes: bool = True) -> SimulatedHistory:
        """Return the training data: the payments older than `maturity_days`, labelled by `Verdicts`.

        `in_kes` scales the amounts of all currencies to KES. Raises DataError if there are no such payments.
        """
        until_ns = self.replay.timestamp_ns - int(maturity_days * DAY_NS)
        verdicts, total, chance, kept = Verdicts(labels), 0, np.random.default_rng(0), []
        for paid, _ in self.read(()):
            verdicts.note(paid)
            total += int((paid["time_ns"] <= until_ns).sum())
        share = min(1.0, PAYMENTS_MAX / max(1, total))
        for paid, rows in self.read(f.FEATURE_NAMES, until_ns=until_ns):
            fraud, honest, presumed = verdicts.of(paid)
            chosen = fraud | honest | (presumed & (chance.random(len(paid)) < share))
            if chosen.any():
                kept.append([one[chosen] for one in (paid, rows, fraud, np.where(presumed, 1 / share, 1.0))])
        if not kept:
            raise DataError(f"the ledger holds no payment that is older than {maturity_days:g} days")
        paid, rows, fraud, weights = map(np.concatenate, zip(*kept, strict=True))
        for ledger in np.unique(paid["ledger"]).tolist() if in_kes else ():
            own, reference = paid["ledger"] == ledger, reference_minor(currency_of_ledger(ledger))
            rows[own] = rows_in_kes(rows[own], reference)
            paid["amount_minor"][own] = np.rint(paid["amount_minor"][own] * (KES_REFERENCE_MINOR / reference))
        return SimulatedHistory(
            features=rows, weights=weights,
            typology=np.where(fraud, int(Typology.FOUND), 0).astype(np.int8),
            times_ns=paid["time_ns"], amounts_minor=paid["amount_minor"], payers=paid["payer"], payees=paid["payee"],
            kinds=paid["kind"].astype(np.int8),
            cases=np.where(fraud, paid["payer"], 0).astype(np.int32),  # all losses of one payer form one incident
        )  # fmt: skip

    def read(
        self, features: Sequence[str], *, from_ns: int = 0, until_ns: int = (1 << 63) - 1
    ) -> Iterator[tuple[Records, Any]]:
        """Yield the PAID records and the named features in the time range, one Parquet file at a time."""
        names, span = ["f_" + name for name in features], [("time_ns", ">=", from_ns), ("time_ns", "<=", until_ns)]
        for part in self.parts:
            table = pq.read_table(self.path / part, columns=[*(PAID.names or ()), *names], filters=span)
            rows = np.empty((table.num_rows, len(names)), np.float32)
            for at, name in enumerate(names):
                rows[:, at] = table[name].to_numpy()
            yield records_of(table), rows
