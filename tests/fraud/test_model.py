"""The shipped model is the one that its card describes; a folder that does not fit is refused."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from fraud.model import SECOND, SHIPPED, ModelError, load_model, sha256_of
from fraud.simulate import Typology, simulate
from node.ledger import features
from node.ledger.columns import AccountKind
from node.ledger.fraud_costs import Costs
from node.ledger.statuses import FraudDecision, PaymentKind


def test_the_shipped_model_is_the_cards() -> None:
    model = load_model(SHIPPED)
    card = json.loads((SHIPPED / "card.json").read_text(encoding="utf-8"))
    assert model.sha256 == card["model_sha256"]
    assert tuple(card["feature_names"]) == features.FEATURE_NAMES[: model.feature_count]
    assert card["model_sha256"][:8] in (SHIPPED / "CARD.md").read_text(encoding="utf-8")


def test_the_shipped_model_finds_a_drain_and_lets_a_shopper_pass() -> None:
    """In a town with another seed than the one it was trained in."""
    model, population = load_model(SHIPPED), simulate(10_000, 30, 99)
    scored = model.score(population.features)
    late = population.times_ns > np.quantile(population.times_ns, 0.3)  # the windows have filled
    held = (scored.decisions != FraudDecision.ALLOW) & late
    honest, drained = late & (population.typology == 0), late & (population.typology == Typology.TAKE_OVER)
    assert held[drained].mean() > 0.4
    assert held[honest].mean() < 0.01
    assert scored.challenges[honest].mean() < 0.01
    explained = (held | scored.challenges) & late
    assert (scored.reasons[explained].max(axis=1) > 0).all()
    assert (scored.reasons[~explained & late] == 0).all()


def broken(tmp_path: Path, **changes: Any) -> Path:
    folder = tmp_path / "model"
    shutil.copytree(SHIPPED, folder)
    card = json.loads((folder / "card.json").read_text(encoding="utf-8"))
    for key, value in changes.items():
        card.pop(key) if value is None else card.update({key: value})
    (folder / "card.json").write_text(json.dumps(card), encoding="utf-8")
    return folder


ROW = [0.0] * features.SECOND_FEATURE_COUNT

DRIFT = json.loads((SHIPPED / "card.json").read_text(encoding="utf-8"))["drift"]


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({"model_sha256": "0" * 64}, "another model"),
        ({"feature_schema": 1}, "trained on other features"),
        ({"format": "paysim"}, "whose features a node does not compute"),
        ({"platt": None}, "platt: missing"),
        ({"platt": [1]}, "platt: must be two numbers"),
        ({"platt": [float("nan"), 0]}, "platt: must be two numbers"),
        ({"platt": [-1, 0]}, "platt: must be two numbers, a slope above 0"),
        ({"costs": {"loss_share": 9}}, "loss_share: must be at most 1"),
        ({"golden": {"rows": [[1, 2]], "raw": [1]}}, r"golden\.rows: must be rows of"),
        ({"golden": {"rows": [ROW], "raw": []}}, r"golden\.raw: must be one number a row"),
        ({"golden": {"rows": [ROW], "raw": [0.123]}}, "the test rows score differently"),
        ({"inside_share": 1.5}, "inside_share: must be a number from 0 to 1$"),
        ({"inside_share": "half"}, "inside_share: must be a number from 0 to 1$"),
        ({"harm_minor": -1}, "harm_minor: must be a number from 0"),
        ({"harm_minor": "much"}, "harm_minor: must be a number from 0"),
        ({"drift": {}}, "drift: must have every feature"),
        ({"drift": 3}, "drift: must have every feature"),
        (
            {"drift": DRIFT | {"kind": {"edges": [1] * 10, "shares": [0.1] * 11}}},
            r"drift\.kind: must be at most 9 edges",
        ),
        ({"drift": DRIFT | {"kind": {"edges": [1], "shares": [1]}}}, r"drift\.kind: must be at most 9"),
        ({"report": {}}, r"report\.honest_held_share: must be a number"),
    ],
)
def test_a_card_that_does_not_fit_is_refused(tmp_path: Path, changes: dict[str, Any], complaint: str) -> None:
    with pytest.raises(ModelError, match=complaint):
        load_model(broken(tmp_path, **changes))


def test_the_harm_stops_more_payments_at_the_same_scores(tmp_path: Path) -> None:
    rows = simulate(1_000, 20, 99).features
    shipped, without = load_model(SHIPPED).score(rows), load_model(broken(tmp_path, harm_minor=None)).score(rows)
    more, fewer = ((one.decisions != FraudDecision.ALLOW) | one.challenges for one in (shipped, without))
    assert np.array_equal(shipped.probabilities, without.probabilities)
    assert more[fewer].all()
    assert more.sum() > fewer.sum()


def test_the_inside_share_spares_only_payments_whose_money_stays_in_the_cluster(tmp_path: Path) -> None:
    history = simulate(1_000, 20, 99)
    rows, costs = history.features, Costs(challenge_friction_minor=500)
    whole, reduced = (load_model(one).score(rows, costs) for one in (SHIPPED, broken(tmp_path, inside_share=0.01)))
    is_cash = rows[:, features.FEATURE_NAMES.index("payee_kind")] == AccountKind.AGENT
    leaves = is_cash | np.isin(history.kinds, [PaymentKind.BUY_AIRTIME, *features.OUTSIDE_KINDS])
    assert np.array_equal(whole.probabilities, reduced.probabilities)
    assert whole.challenges[leaves & ~is_cash].any()
    assert np.array_equal(whole.challenges[leaves], reduced.challenges[leaves])
    assert reduced.challenges[~leaves].sum() < whole.challenges[~leaves].sum() / 2


def test_the_model_of_release_0_2_0_loads_with_its_own_costs() -> None:
    model = load_model(SECOND)
    assert (model.sha256[:8], model.stakes.harm_minor, model.costs.challenge_friction_minor) == ("0ff05fd0", 0, 15_000)


def test_a_damaged_model_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ModelError):
        load_model(tmp_path / "none")
    folder = broken(tmp_path)
    (folder / "model.cbm").write_bytes(b"no model")
    card = json.loads((folder / "card.json").read_text(encoding="utf-8"))
    card["model_sha256"] = sha256_of(folder / "model.cbm")
    (folder / "card.json").write_text(json.dumps(card), encoding="utf-8")
    with pytest.raises(ModelError, match=r"model\.cbm"):
        load_model(folder)
