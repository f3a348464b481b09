"""Training is reproducible, splits by time, and refuses data that gives itself away."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from cluster.cli import main
from fraud import DataError, LeakError
from fraud.fitting import QUICK
from fraud.model import load_model, sha256_of
from fraud.simulate import SimulatedHistory
from fraud.train import Split, train
from node.ledger import features

pytestmark = [pytest.mark.long, pytest.mark.unhurried]


def silent(*_: Any) -> None: ...


@pytest.mark.timeout(300)
def test_training_again_gives_the_same_bytes(history: SimulatedHistory, tmp_path: Path) -> None:
    source = {"source": "test", "customers": 2_500, "days": 30, "seed": 3}
    cards = [train(history, source, 5, tmp_path / name, QUICK, silent) for name in ("a", "b")]
    assert cards[0] == cards[1]
    assert cards[0]["model_sha256"] == sha256_of(tmp_path / "b" / "model.cbm")
    report = cards[0]["report"]
    assert report["auprc"] > 20 * report["fraud_share"]
    assert report["calibration_error"] < history.fraud[Split(history).later].mean()  # both count mules' hops
    model = load_model(tmp_path / "a")
    assert model.version == int(cards[0]["model_sha256"][:8], 16)
    card_text = (tmp_path / "a" / "CARD.md").read_text(encoding="utf-8")
    assert f"{report['auprc']:.3f}" in card_text
    # Where risk must not fall, it does not.
    rows = history.features[:2_000].copy()
    before = model.raw(rows)
    rows[:, features.FEATURE_NAMES.index("payee_is_new")] = 1.0
    assert (model.raw(rows) >= before).all()


def test_a_split_by_payments_looks_at_no_clock(history: SimulatedHistory) -> None:
    late = replace(history, times_ns=np.concatenate([history.times_ns[:1] - 10**18, history.times_ns[1:]]))
    with pytest.raises(DataError, match="the training days hold no fraud"):
        Split(late)
    split = Split(late, by_payments=True)
    shares = [float(part.mean()) for part in (split.earlier, split.middle, split.later)]
    assert shares == pytest.approx([0.55, 0.1, 0.25], abs=0.01)
    moments = replace(history, times_ns=history.times_ns // 10**13 * 10**13)  # hours, many payments in each
    parts = Split(moments, by_payments=True)
    assert not set(moments.times_ns[parts.later].tolist()) & set(moments.times_ns[~parts.later].tolist())


def test_data_that_gives_itself_away_is_refused(history: SimulatedHistory, tmp_path: Path) -> None:
    changed = history.features.copy()
    changed[:, 4] += history.fraud * 1e9
    leaky = SimulatedHistory(
        **({name: getattr(history, name) for name in SimulatedHistory.__slots__} | {"features": changed})
    )
    with pytest.raises(LeakError, match=r"one feature alone passes AUPRC 0\.9: payer_age_h"):
        train(leaky, {"source": "test"}, 1, tmp_path / "m", QUICK, silent)
    assert not (tmp_path / "m").exists()


@pytest.mark.timeout(300)
def test_the_commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fraud.train.BUDGET", QUICK)
    path, model = str(tmp_path / "h.parquet"), str(tmp_path / "m")
    simulated = CliRunner().invoke(main, ["fraud", "simulate", "--customers", "1500", "--days", "20", "--output", path])
    assert simulated.exit_code == 0, simulated.output
    assert "million a minute" in simulated.output
    trained = CliRunner().invoke(main, ["fraud", "train", "--data", path, "--output", model])
    assert trained.exit_code == 0, trained.output
    assert trained.output.splitlines()[-1].startswith("AUPRC 0.")
    for mistake in (["train", "--data", path + "x", "--output", model], ["bands", "--model", path + "x"]):
        refused = CliRunner().invoke(main, ["fraud", *mistake])
        assert refused.exit_code == 1
        assert refused.output.startswith("Error: ")


@pytest.mark.timeout(300)
def test_a_simulated_model_is_tried_in_another_town(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fraud.shipped.BUDGET", replace(QUICK, trees_max=20, is_settled=True))
    trained = CliRunner().invoke(main, ["fraud", "train", "--customers", "300", "--days", "20", "--output", tmp_path])
    assert trained.exit_code == 0, trained.output
    assert "kibubu fraud trial --customers 300 --seed 1007" in (tmp_path / "CARD.md").read_text(encoding="utf-8")
