"""Which of a ledger's payments are learned from, and as what."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.ledger.replay import PAID
from fraud.paysim.errors import DataError
from fraud.simulate import SimulatedHistory
from fraud.train import Split
from node.ledger.records import Records, id_keys

FRAUDS_MIN = {"training": 100, "calibration": 10, "comparison": 50}
Mask = npt.NDArray[np.bool_]


class Verdicts:
    """What payments turned out to be. `note` must see all of them before `of` is asked."""

    def __init__(self, labels: Mapping[bytes, bool]) -> None:
        self._labels = labels
        self._answered: set[bytes] = set()  # rightly, and then paid
        self._robbed: set[tuple[int, int]] = set()  # payer and payee

    def note(self, paid: Records) -> None:
        self._answered.update(ids_of(paid[(paid["answer"] != 0) & (paid["held"] == 0)]))
        self._robbed.update(paid[self._labelled(paid) == 1][["payer", "payee"]].tolist())

    def of(self, paid: Records) -> tuple[Mask, Mask, Mask]:
        """Fraud, shown to be honest, and taken as honest because nobody complained. A payment that was asked counts as
        it was when it was asked. One that was stopped is fraud if its payer was robbed through the same payee; if
        nothing at all is known of it, it is none of the three."""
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


def records_of(table: Any) -> Records:
    records = np.zeros(table.num_rows, PAID)
    for column in PAID.names or ():
        records[column] = table[column].to_numpy()
    return records


def split_with_enough_frauds(history: SimulatedHistory) -> Split:
    """Raises DataError with the numbers that are needed: a model from fewer frauds finds next to nothing."""
    needed = ", ".join(f"{count} for {name}" for name, count in FRAUDS_MIN.items())
    found = f"{int(history.fraud.sum()):,}"
    if history.fraud.sum() >= sum(FRAUDS_MIN.values()):
        try:
            split = Split(history, by_payments=True)
        except DataError:
            found += ", but none in one part of the time"
        else:
            counts = [int(history.fraud[part].sum()) for part in (split.earlier, split.middle, split.later)]
            if all(count >= least for count, least in zip(counts, FRAUDS_MIN.values(), strict=True)):
                return split
            found = ", ".join(map(str, counts))
    raise DataError(
        f"too few labelled frauds: {found}; needed are {needed} (the newest quarter of the payments), "
        f"so about {4 * FRAUDS_MIN['comparison']} in all"
    )
