"""Models and nodes of release 0.1.0 beside today's, and another share of fraud than a model was trained on."""

from __future__ import annotations

import numpy as np
import pytest
from kibubu.fraud.v1 import fraud_pb2
from scipy.special import logit

from fraud.model import FIRST, SHIPPED, Model, load_model
from fraud.serve import costs_of, rows_of
from fraud.slots import Slots
from node.ledger.features import FEATURE_COUNT, FIRST_FEATURE_COUNT


@pytest.fixture(scope="module")
def first() -> Model:
    return load_model(FIRST)


def test_a_released_model_and_a_released_node_score_as_before(first: Model) -> None:
    assert (first.costs.alert_from, first.costs.challenge_from) == (0.05, 0.03)
    old = np.array(first.card["golden"]["rows"], np.float32)
    request = fraud_pb2.ScoreRequest(feature_schema=first.card["feature_schema"], rows=len(old), features=old.tobytes())
    new = np.pad(old, ((0, 0), (0, FEATURE_COUNT - FIRST_FEATURE_COUNT)), constant_values=3)
    for slots, rows in ((Slots(first), new), (Slots(load_model(SHIPPED), first), rows_of(request))):
        scored = slots.score(rows)
        slots.note(rows, scored)
        assert np.array_equal(scored.probabilities, first.score(old).probabilities)


def test_probabilities_follow_the_share_of_fraud(first: Model) -> None:
    rows = np.array(first.card["golden"]["rows"], np.float32)
    costs = costs_of(fraud_pb2.ScoreRequest(costs={"fraud_share": first.fraud_share / 100}))
    usual, rare = first.probabilities(rows), first.score(rows, costs).probabilities
    assert np.exp(logit(usual) - logit(rare)) == pytest.approx(100, rel=0.01)
    assert first.as_trained(rare, costs) == pytest.approx(usual, rel=0.001)
