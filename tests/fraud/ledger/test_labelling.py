"""An operator's way to a model of their own: what is learned from, how many frauds it takes, when it is better."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import numpy as np
import pytest

from fraud import DataError
from fraud.ledger import store
from fraud.ledger.impact import compare_models, impact_of
from fraud.ledger.store import split_with_enough_frauds
from fraud.simulate import SimulatedHistory
from node.ledger.statuses import FraudDecision
from node.service.fraud.thresholds import Thresholds
from node.warm_up import warm_up
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.one_node import OneNode
from tests.service.payments.test_challenge_policy import ANOTHER, ID_ENDING, Wanjiku

pytestmark = pytest.mark.timeout(400)
LABELS = {(2).to_bytes(16, "big"): True}


@pytest.fixture
async def folder(tmp_path: Path) -> AsyncIterator[store.HistoryFolder]:
    warm_up()
    she = Wanjiku(OneNode(tmp_path / "node"))
    await she.tries(ID_ENDING, amount_minor=1_100)
    await she.tries("1", amount_minor=1_200, payee=ANOTHER)
    she.sidecar.decision, she.sidecar.asks = FraudDecision.REFUSE, 0
    await she.tries(amount_minor=1_300, payee=ANOTHER)
    await she.tries(amount_minor=1_400)  # nobody knows what this one was
    she.thresholds = Thresholds(is_watching=True)
    for _ in range(36):
        await she.tries(amount_minor=1_500, payer_msisdn=ANOTHER)
    folder = store.HistoryFolder(tmp_path / "history", "c", facts_of(she.node))
    folder.follow([entries(she.node)])
    yield folder
    she.node.store.close()


def test_what_was_stopped_is_learned_and_never_cut_off(
    folder: store.HistoryFolder, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert folder.history(LABELS, 0).row_weights.tolist() == [1] * 39
    monkeypatch.setattr(store, "PAYMENTS_MAX", 14)
    history = folder.history(LABELS, 0)
    rows = list(zip(history.amounts_minor.tolist(), history.fraud.tolist(), history.row_weights.tolist(), strict=True))
    assert rows[:3] == [(1_100, 0, 1), (1_200, 1, 1), (1_300, 1, 1)]
    assert set(rows[3:]) == {(1_500, 0, 3)}
    assert len(rows) < 20


def test_the_operator_sees_whom_it_met_and_would_have_met(folder: store.HistoryFolder) -> None:
    impact, one, nobody = impact_of(folder, LABELS, 30, 1), "1 (50.00%)", "0 (0.00%)"
    assert impact.groups[1] == ["all", "2", one, one, one, nobody, one]
    assert [row[1] for row in impact.groups[2:]] == ["2", "0", "0"]
    assert impact.newest[1:] == [[f"{40:032x}", "KES 15.00", "0.040", "would refuse", ""]]


def with_frauds(training: int, calibration: int, newest: int) -> SimulatedHistory:
    """Feature 0 gives fraud away in the newest quarter, feature 1 before it."""
    times, fraud = np.arange(1, 1_001), np.zeros(1_000, np.int8)
    for first, count in ((200, training), (700, calibration), (800, newest)):
        fraud[first : first + count] = 1
    rows = np.column_stack([fraud * (times > 750), fraud * (times <= 750)]).astype(np.float32)
    return SimulatedHistory(rows, fraud, times, times, times, times, fraud, fraud.astype(np.int32))


@pytest.mark.parametrize("counts", [(3, 1, 1), (99, 20, 60), (200, 9, 60), (200, 20, 49), (200, 0, 60)])
def test_too_few_frauds_are_refused_with_the_number_needed(counts: tuple[int, int, int]) -> None:
    with pytest.raises(DataError, match="needed are 100 for training, 10 for calibration, 50 for comparison"):
        split_with_enough_frauds(with_frauds(*counts))


def test_only_the_newest_payments_say_which_model_is_better() -> None:
    history = with_frauds(100, 10, 50)
    unseen_ns = int(history.times_ns[split_with_enough_frauds(history).later][0])
    fresh, stale = (lambda rows: rows[:, 0]), (lambda rows: rows[:, 1])
    results = [compare_models(history, unseen_ns, *pair) for pair in ((stale, fresh), (fresh, stale), (fresh, fresh))]
    assert [one.is_better for one in results] == [True, False, False]
    with pytest.raises(DataError, match="49; 50 are needed"):
        compare_models(with_frauds(100, 10, 49), 0, stale, fresh)
