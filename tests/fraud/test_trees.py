"""The compiled trees say what CatBoost says, on every vector; and their reasons are close to exact SHAP."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from catboost import CatBoostClassifier, Pool, sum_models

from fraud.fitting import file_of
from fraud.model import FIRST, MODEL_FILE, PROTECTION, SECOND, SHIPPED, Model, load_model, strongest
from fraud.model_file import read_trees
from fraud.simulate import simulate
from fraud.trees import DEPTH_MAX, Trees, TreesError, trees_from
from node.ledger import features
from node.ledger.fraud_costs import challenges, decisions
from node.ledger.statuses import FraudDecision


def trees_of(classifier: Any) -> Trees:
    return read_trees(file_of(classifier))


def classifier_in(folder: Path) -> Any:
    return CatBoostClassifier().load_model(str(folder / MODEL_FILE))


def wild(rows: int, width: int, seed: int) -> np.ndarray:
    """Every magnitude, ties, zeros, infinities and numbers that are none."""
    rng = np.random.default_rng(seed)
    matrix = (rng.normal(size=(rows, width)) * 10.0 ** rng.integers(-3, 10, (rows, width))).astype(np.float32)
    for value in (0.0, 1.0, np.nan, np.inf, -np.inf):
        matrix[rng.random(matrix.shape) < 0.04] = value
    return matrix


def trained(nan_mode: str, depth: int, width: int = 7) -> tuple[Any, np.ndarray]:
    matrix = wild(3_000, width, 3)
    matrix[np.isinf(matrix)] = 5.0  # CatBoost cannot export a border at infinity
    finite = np.nan_to_num(matrix, nan=2.0)
    labels = (np.sin(finite[:, 0]) + np.sign(finite[:, 1]) + np.isnan(matrix[:, 2]) > 0.5).astype(np.int8)
    classifier = CatBoostClassifier(
        iterations=40, depth=depth, nan_mode=nan_mode, random_seed=1, verbose=False, allow_writing_files=False,
        thread_count=1,
    )  # fmt: skip
    return classifier.fit(matrix, labels), matrix


@pytest.mark.parametrize("nan_mode", ["Min", "Max"])
@pytest.mark.parametrize("depth", [1, 4, 8])
def test_equal_to_catboost_on_every_vector(nan_mode: str, depth: int) -> None:
    classifier, matrix = trained(nan_mode, depth)
    trees = trees_of(classifier)
    for rows in (matrix, wild(5_000, matrix.shape[1], 4), matrix[:1]):
        assert np.array_equal(trees.raw(rows), classifier.predict(rows, prediction_type="RawFormulaVal"))
    assert trees.nan_is_above.any() == (nan_mode == "Max")


def test_equal_to_catboost_for_a_sum_of_models() -> None:
    members = [trained("Min", depth)[0] for depth in (3, 5)]
    merged = sum_models(members, weights=[0.5, 0.5])
    merged.set_scale_and_bias(1.5, -0.25)
    rows = wild(2_000, 7, 5)
    assert np.array_equal(trees_of(merged).raw(rows), merged.predict(rows, prediction_type="RawFormulaVal"))


@pytest.fixture(scope="module")
def model() -> Model:
    return load_model(SHIPPED)


@pytest.mark.parametrize("folder", [FIRST, SECOND, SHIPPED, PROTECTION], ids=lambda folder: folder.name)
def test_a_shipped_model_scores_as_catboost_does(folder: Path) -> None:
    model, classifier = load_model(folder), classifier_in(folder)
    for rows in (simulate(400, 20, 8).features, wild(4_000, features.FEATURE_COUNT, 6)):
        assert np.array_equal(model.raw(rows), classifier.predict(model.own_columns(rows), "RawFormulaVal"))


def test_each_payment_alone_is_decided_as_its_costs_say(model: Model) -> None:
    """Whether or not it is so unlikely a fraud that no costs are compared."""
    rows = simulate(400, 20, 8).features[:400]
    rows[:, features.FEATURE_NAMES.index("from_new_share_1d")] = 0  # nobody may be a mule, who is not asked
    is_outside = rows[:, features.FEATURE_NAMES.index("payee_age_h")] == np.float32(features.NEVER_S / 3_600)
    strict = replace(
        model.costs, alert_from=1e-5, challenge_from=1e-6, wrong_hold_minor=1.0, challenge_friction_minor=0.1
    )
    for costs in (model.costs, strict):
        scored = [model.score(rows[i : i + 1], costs) for i in range(len(rows))]
        p = np.concatenate([one.probabilities for one in scored])
        decided = np.concatenate([one.decisions for one in scored])
        asked = np.concatenate([one.challenges for one in scored])
        stakes_minor = model.stakes.of(rows)
        assert np.array_equal(decided, decisions(p, stakes_minor, costs))
        instead_of_hold = is_outside & (decided == FraudDecision.HOLD)  # A payment to the outside cannot be held.
        assert np.array_equal(asked, challenges(p, stakes_minor, costs) | instead_of_hold)
    assert 0 < np.count_nonzero(asked) < len(rows)


def test_contributions_add_up_and_agree_with_exact_shap(model: Model) -> None:
    history = simulate(1_500, 25, 9)
    raw = model.raw(history.features)
    risky = model.own_columns(history.features[np.argsort(-raw)[:100]])
    mine = model.trees.contributions(risky)
    start = model.trees.means.sum() * model.trees.scale + model.trees.bias
    assert np.allclose(mine.sum(axis=1) + start, model.raw(risky))
    exact = classifier_in(SHIPPED).get_feature_importance(Pool(risky), type="ShapValues", thread_count=1)[:, :-1]
    assert np.corrcoef(mine.ravel(), exact.ravel())[0, 1] > 0.93
    overlap = [
        len(set(a) & set(b)) / 3 for a, b in zip(strongest(mine).tolist(), strongest(exact).tolist(), strict=True)
    ]
    assert np.mean(overlap) > 0.85


def test_only_what_raises_the_score_is_a_reason() -> None:
    assert strongest(np.array([[0.1, -5.0, 0.5, 0.0], [-1.0, -2.0, -3.0, -4.0]])).tolist() == [[3, 1, 0], [0, 0, 0]]


@pytest.mark.parametrize(
    ("options", "classes", "complaint"),
    [
        ({"grow_policy": "Depthwise"}, 2, "no symmetric trees"),
        ({"cat_features": [0]}, 2, "not numbers"),
        ({"loss_function": "MultiClass"}, 3, "do not fit its depth"),
    ],
)
def test_another_kind_of_model_is_refused(options: dict, classes: int, complaint: str) -> None:
    rows = np.random.default_rng(1).integers(0, 9, (200, 3))
    other = CatBoostClassifier(iterations=3, verbose=False, allow_writing_files=False, thread_count=1, **options)
    with pytest.raises(TreesError, match=complaint):
        trees_of(other.fit(rows, rows.sum(axis=1) % classes))


def test_a_damaged_file_is_refused_or_keeps_the_kernels_within_their_arrays() -> None:
    classifier, _ = trained("Min", 2)
    classifier.shrink(3)
    for name in list(classifier.get_metadata()):
        del classifier.get_metadata()[name]  # Texts would otherwise take most of the damage.
    good, rng, refused = file_of(classifier), np.random.default_rng(7), 0
    for number in range(3_000):
        content = bytearray(good[: rng.integers(len(good))] if number % 10 == 0 else good)
        for position in rng.integers(0, len(content), 3) if content else ():
            content[position] = rng.choice([0, 1, 127, 128, 255, rng.integers(256)])
        try:
            trees = read_trees(bytes(content))
        except TreesError:
            refused += 1
            continue
        assert 0 <= trees.split_features.min() <= trees.split_features.max() < len(trees.nan_is_above)
        assert 0 <= trees.depths.min() <= trees.depths.max() <= trees.borders.shape[1]
        assert (trees.leaf_offsets + (1 << trees.depths)).max() == len(trees.leaves) == len(trees.shapley)
    assert 300 < refused < 3_000


def test_the_deepest_tree_and_the_most_leaves_that_are_read(monkeypatch: pytest.MonkeyPatch) -> None:
    def tree(depth: int) -> Trees:
        return trees_from(
            depths=np.array([depth]), split_features=np.zeros(depth, np.int64), borders=np.arange(depth, dtype="f"),
            nan_is_above=np.array([False]), leaves=np.arange(1 << depth, dtype="d"), weights=np.zeros(0),
            scale=1.0, bias=0.0,
        )  # fmt: skip

    rows = np.array([[-1], [DEPTH_MAX]], dtype=np.float32)
    assert tree(DEPTH_MAX).raw(rows).tolist() == [0, (1 << DEPTH_MAX) - 1]
    with pytest.raises(TreesError, match=f"{DEPTH_MAX + 1} deep"):
        tree(DEPTH_MAX + 1)
    monkeypatch.setattr("fraud.trees.LEAVES_MAX", 7)
    with pytest.raises(TreesError, match="has 8 leaves, must have at most 7"):
        tree(3)
