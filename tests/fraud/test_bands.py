"""The table of bands counts what a node would decide, and its costs are those of the documents."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from fraud.holdout import BANDS_HEADER, band, bands, rows_of_bands
from node.ledger.fraud_costs import Costs, challenges, decisions
from node.ledger.statuses import FraudDecision

P = np.array([0.001, 0.04, 0.2, 0.04, 0.9])
AMOUNTS = np.array([50_000, 500_000, 2_000_000, 500_000, 900_000])
FRAUD = np.array([0, 0, 0, 1, 1], dtype=np.int8)
CASES = np.array([0, 0, 0, 1, 2])
COSTS = Costs(alert_from=0.05, challenge_friction_minor=500.0, challenge_leaks_share=0.5, challenge_from=0.03)


def test_the_band_asks_between_allow_and_hold() -> None:
    found = band(P, AMOUNTS, FRAUD, CASES, COSTS)
    assert (found.honest_challenged, found.honest_held, found.honest_refused) == (1 / 3, 1 / 3, 0.0)
    assert (found.victims_met, found.victims_challenged) == (1.0, 0.5)
    lost = 0.9 * (500_000 * COSTS.challenge_leaks_share + 0)
    assert found.cost_minor * 5 == lost + COSTS.challenge_friction_minor + COSTS.wrong_hold_minor
    nobody = band(P, AMOUNTS, FRAUD, CASES, replace(COSTS, challenge_from=1.0))
    assert (nobody.honest_challenged, nobody.victims_met) == (0.0, 0.5)
    header, *rows = rows_of_bands(bands(P, AMOUNTS, FRAUD, CASES, COSTS))
    assert header == list(BANDS_HEADER)
    assert [row[:2] for row in rows[:2]] == [["-", "nobody"], ["5*", "0.03"]]
    assert {len(row) for row in rows} == {len(header)}


@given(
    st.floats(0, 1), st.integers(1, 25_000_000), st.floats(0, 1), st.floats(0, 100_000), st.floats(0, 1)
)  # fmt: skip
def test_a_question_is_asked_only_where_it_costs_less(
    p: float, amount_minor: int, asked_from: float, friction_minor: float, leaks: float
) -> None:
    costs = replace(
        COSTS, challenge_from=asked_from, challenge_friction_minor=friction_minor, challenge_leaks_share=leaks
    )
    rows, amounts = np.array([p]), np.array([amount_minor])
    if not challenges(rows, amounts, costs)[0]:
        return
    assert p >= asked_from
    lost = p * costs.loss_share * amount_minor
    challenged = lost * leaks + (1 - p) * friction_minor
    by_decision = {
        FraudDecision.ALLOW: lost,
        FraudDecision.HOLD: lost * costs.hold_leaks_share + (1 - p) * costs.wrong_hold_minor,
        FraudDecision.REFUSE: (1 - p) * costs.wrong_refusal_minor,
    }
    assert challenged < by_decision[FraudDecision(int(decisions(rows, amounts, costs)[0]))]
