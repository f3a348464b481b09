"""Caches a log's replayed payments and features in a folder, and selects and labels the payments for training.

The folder holds Parquet files and the replay state.

Reading resumes where it stopped. After a crash, at most one Parquet file is written again.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq

from fraud import DataError
from fraud.ledger.replay import PAID, FactsOf, LogEntry, Replay
from fraud.simulate.population import DAY_NS, Typology
from fraud.simulate.replay import SimulatedHistory
from fraud.stakes import rows_in_kes
from fraud.train import Split
from kibubu_client.currencies import currency_of_ledger
from kibubu_client.default_amounts import KES_REFERENCE_MINOR, reference_minor
from node.ledger import features as f
from node.ledger.records import Records, id_keys

FRAUDS_MIN = {"training": 100, "calibration": 10, "comparison": 50}
PART_ROWS = 200_000
PAYMENTS_MAX = 4_000_000  # with more unlabelled payments than this, training uses a weighted sample
STATE, ARRAYS = "state.json", "state-{}.npz"
_EARLIER_SCHEMAS = [schema for schema in f.COUNTS_BY_SCHEMA if schema != f.FEATURE_SCHEMA]
_SCHEMA = pa.schema(
    [(name, pa.from_numpy_dtype(PAID[name])) for name in PAID.names or ()]
    + [("f_" + name, pa.float32()) for name in f.FEATURE_NAMES]
)

Mask = npt.NDArray[np.bool_]


class Verdicts:
    """Derives training labels for payments. Pass all payments to `note` before calling `of`."""

    def __init__(self, labels: Mapping[bytes, bool]) -> None:
        self._labels = labels
        self._answered: set[bytes] = set()  # payments that were made after a correctly answered challenge
        self._robbed: set[tuple[int, int]] = set()  # the (payer, payee) pairs of labelled frauds

    def note(self, paid: Records) -> None:
        self._answered.update(ids_of(paid[(paid["answer"] != 0) & (paid["held"] == 0)]))
        self._robbed.update(paid[self._labelled(paid) == 1][["payer", "payee"]].tolist())

    def of(self, paid: Records) -> tuple[Mask, Mask, Mask]:
        """Return three masks: fraud, confirmed honest, and presumed honest because nobody complained.

        A challenged payment counts once, with the features it had when it was challenged. An unlabelled payment that
        was stopped is fraud if a labelled fraud has the same payer and payee. If nothing is known about it, it is in no
        mask.
        """
        verdicts, is_first = self._labelled(paid), paid["answer"] == 0
        unjudged = np.flatnonzero((verdicts < 0) & (paid["held"] != 0))
        for at, payment_id in zip(unjudged.tolist(), ids_of(paid[unjudged]), strict=True):
            if payment_id in self._answered:
                verdicts[at] = 0
            elif (int(paid["payer"][at]), int(paid["payee"][at])) in self._robbed:
                verdicts[at] = 1
        return is_first & (verdicts == 1), is_first & (verdicts == 0), is_first & (verdicts < 0) & (paid["held"] == 0)

    def _labelled(self, paid: Records) -> npt.NDArray[np.int8]:
        return np.array([self._labels.get(one, -1) for one in ids_of(paid)], np.int8)


def ids_of(paid: Records) -> list[bytes]:
    keys = id_keys(paid)
    return [keys[at : at + 16] for at in range(0, len(keys), 16)]


def split_with_enough_frauds(history: SimulatedHistory) -> Split:
    """Split the history into training, calibration and comparison periods.

    Raises DataError, with the required counts, if a period has too few frauds to give a useful model.
    """
    needed = ", ".join(f"{count} for {name}" for name, count in FRAUDS_MIN.items())
    found = f"{int(history.fraud.sum()):,}"
    if history.fraud.sum() >= sum(FRAUDS_MIN.values()):
        try:
            split = Split(history, by_payments=True)
        except DataError:
            found += ", but none in one of the time periods"
        else:
            counts = [int(history.fraud[part].sum()) for part in (split.earlier, split.middle, split.later)]
            if all(count >= least for count, least in zip(counts, FRAUDS_MIN.values(), strict=True)):
                return split
            found = ", ".join(map(str, counts))
    raise DataError(
        f"too few labelled frauds: {found}; needed are {needed} (the newest quarter of the payments), "
        f"so about {4 * FRAUDS_MIN['comparison']} in all"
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
        advice = "remove the folder so that the log is read again"
        try:
            state = json.loads((self.path / STATE).read_text(encoding="utf-8"))
            with np.load(self.path / ARRAYS.format(state["position"])) as stored:
                arrays = dict(stored)
            columns, pending, pins = arrays["columns"], arrays["pending"], arrays["born_with_pin"]
        except (OSError, ValueError, KeyError) as error:
            raise DataError(f"{self.path}: cannot be read ({error}); {advice}") from error
        if state["cluster"] != self._cluster:
            raise DataError(
                f"{self.path}: belongs to the cluster {state['cluster']}, but this cluster is {self._cluster}"
            )
        if state["feature_schema"] in _EARLIER_SCHEMAS:  # The newer features need the log to be read again.
            for file in (self.path / STATE, *self.path.glob("payments-*.parquet")):
                file.unlink()
            return
        if state["feature_schema"] != f.FEATURE_SCHEMA:
            raise DataError(f"{self.path}: was made with other features; {advice}")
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
            paid = np.zeros(table.num_rows, PAID)
            for column in PAID.names or ():
                paid[column] = table[column].to_numpy()
            yield paid, rows
