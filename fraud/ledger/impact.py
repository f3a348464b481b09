"""Reports how models do on a ledger's payments: whom the fraud check stopped, and whether a new model is better.

In watch-only mode, the report covers the stops that would have happened. A new model is compared with the active one
on the newest labelled payments that it was not trained on.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud import DataError
from fraud.evaluate import average_precision
from fraud.ledger.store import FRAUDS_MIN, HistoryFolder, ids_of
from fraud.simulate import DAY_NS, SimulatedHistory
from fraud.train import CALIBRATED
from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from node.ledger.columns import AccountKind
from node.ledger.overlay import WatchOnlyDecision
from node.ledger.records import Records
from node.ledger.statuses import FraudDecision

NEW_ACCOUNT_H, NEW_PIN_H, SELDOM_IN_7D = 30 * 24, 24, 3
_READ = ("payer_kind", "payer_age_h", "pin_reset_age_h", "out_count_7d")
_GROUPS = ("all", "accounts under 30 days", "seldom payers", "within a day of a new PIN")
_MEETINGS = ("asked", "held or refused", "either", "would be asked", "would be held or refused")
ALERT_RATE = 0.005

Scorer = Callable[[npt.NDArray[np.float32]], npt.NDArray[Any]]


@dataclass(frozen=True, slots=True)
class Impact:
    """The fraud check's impact: two tables (header first), a summary line and the raw figures."""

    groups: list[list[str]]
    newest: list[list[str]]
    summary: str
    figures: dict[str, Any]  # the same data for JSON output


def impact_of(folder: HistoryFolder, labels: Mapping[bytes, bool], days: float, newest_max: int) -> Impact:
    """Compute the impact over the ledger's last `days`. A payment counts as honest unless it is labelled as fraud."""
    met = np.zeros((len(_GROUPS), 1 + len(_MEETINGS), len(folder.replay.columns)), np.bool_)
    newest: deque[dict[str, Any]] = deque(maxlen=newest_max)
    totals = np.zeros(4, np.int64)
    for paid, rows in folder.read(_READ, from_ns=folder.replay.timestamp_ns - int(days * DAY_NS)):
        kind, age_h, pin_h, weekly = rows.T
        is_fraud = np.array([labels.get(one, False) for one in ids_of(paid)], np.bool_)
        is_honest, is_new = ~is_fraud & (kind == AccountKind.CUSTOMER), age_h < NEW_ACCOUNT_H
        is_question, is_stop, watched = paid["decision"] == FraudDecision.CHALLENGE, paid["held"] != 0, paid["watched"]
        would_ask, would_stop = watched == WatchOnlyDecision.ASK, watched > WatchOnlyDecision.ASK
        meetings = (is_question, is_stop & ~is_question, is_stop, would_ask, would_stop)
        for group, belongs in enumerate((is_honest, is_new, ~is_new & (weekly < SELDOM_IN_7D), pin_h < NEW_PIN_H)):
            for column, happened in enumerate((is_honest, *meetings)):
                met[group, column, paid["payer"][is_honest & belongs & happened]] = True
        is_first, is_alert = paid["answer"] == 0, is_stop | (watched != 0)
        totals += [(is_first & one).sum() for one in (is_first, is_alert, is_fraud, is_fraud & is_alert)]
        newest.extend(_payments(paid[is_first & is_alert], labels))
    columns = [name.replace(" ", "_") for name in ("payers", *_MEETINGS)]
    groups, by_group = [], []
    for name, (payers, *counts) in zip(_GROUPS, met.sum(axis=2).tolist(), strict=True):
        groups.append([name, f"{payers:,}", *(f"{count:,} ({count / max(payers, 1):.2%})" for count in counts)])
        by_group.append({"group": name, **dict(zip(columns, (payers, *counts), strict=True))})
    figures = dict(zip(("payments", "stopped", "frauds", "frauds_stopped"), totals.tolist(), strict=True))
    return Impact(
        [["honest customers", "who paid", *_MEETINGS], *groups],
        [["payment", "amount", "score", "decision", "label"], *map(_line, reversed(newest))],
        "{:,} payments, of which {:,} were or would have been stopped; of {:,} known frauds, {:,}".format(*totals),
        {**figures, "groups": by_group, "newest": list(reversed(newest))},
    )


def _payments(paid: Records, labels: Mapping[bytes, bool]) -> Iterator[dict[str, Any]]:
    for payment_id, one in zip(ids_of(paid), paid, strict=True):
        decision = (
            FraudDecision(one["decision"]).name if one["held"] else f"would {WatchOnlyDecision(one['watched']).name}"
        )
        yield {
            "payment_id": payment_id.hex(),
            "amount_minor": int(one["amount_minor"]),
            "currency": BY_NUMBER[int(one["ledger"])].letters,
            "score_ppm": int(one["score_ppm"]),
            "decision": decision.lower(),
            "label": {True: "fraud", False: "honest", None: ""}[labels.get(payment_id)],
        }


def _line(payment: Mapping[str, Any]) -> list[str]:
    amount = f"{payment['currency']} {CURRENCIES[payment['currency']].plain(payment['amount_minor'])}"
    return [payment["payment_id"], amount, f"{payment['score_ppm'] / 1e6:.3f}", payment["decision"], payment["label"]]


@dataclass(frozen=True, slots=True)
class ModelComparison:
    lines: list[str]
    is_better: bool


def compare_models(
    history: SimulatedHistory,
    unseen_from_ns: int,
    in_use: Scorer,
    new: Scorer,
    in_use_rows: npt.NDArray[np.float32] | None = None,
) -> ModelComparison:
    """Score the payments from `unseen_from_ns` on with both models, and report whether the new one has a higher AUPRC.
    0 means that the new model was trained on none of the history; the newest part is then used.

    `in_use_rows` replaces the features for a model in use that reads other units. Raises DataError if there are too few
    frauds.
    """
    newest_ns = unseen_from_ns or int(history.times_ns[int(len(history.times_ns) * CALIBRATED)])
    newest = history.only(history.times_ns >= newest_ns)
    frauds, least = int(newest.fraud.sum()), FRAUDS_MIN["comparison"]
    if frauds < least:
        raise DataError(f"too few labelled frauds among the newest payments to compare: {frauds}; {least} are needed")
    lines = [
        f"on the newest {newest.row_weights.sum():,.0f} payments, with {frauds:,} frauds:",
        f"{'':8}{'AUPRC':>8}   stolen money in the riskiest {ALERT_RATE:.1%} of payments",
    ]
    precisions = []
    old_rows = newest.features if in_use_rows is None else in_use_rows[history.times_ns >= newest_ns]
    for name, scorer, rows in (("in use", in_use, old_rows), ("new", new, newest.features)):
        scores = scorer(rows).astype(np.float32)
        precisions.append(average_precision(newest.fraud, scores, newest.row_weights))
        lines.append(f"{name:8}{precisions[-1]:8.4f}   {_money_found(newest, scores):.1%}")
    return ModelComparison(lines, precisions[1] > precisions[0])


def _money_found(history: SimulatedHistory, scores: npt.NDArray[Any]) -> float:
    order, stolen = np.argsort(-scores, kind="stable"), history.amounts_minor * history.fraud
    passed = np.cumsum(history.row_weights[order])
    return float(stolen[order[passed <= ALERT_RATE * passed[-1]]].sum() / stolen.sum())
