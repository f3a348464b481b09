"""Decides which of a ledger's payments are used for training, and with which label."""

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


def records_of(table: Any) -> Records:
    records = np.zeros(table.num_rows, PAID)
    for column in PAID.names or ():
        records[column] = table[column].to_numpy()
    return records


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
