"""Compares step-up challenge settings by what each costs honest customers, victims and the operator on held-out days.

The effect of a challenge cannot be learned from data in which nobody was challenged. It is an assumption in the costs:
the share `challenge_leaks_share` of frauds succeeds despite the challenge. Everything else is counted. The model
decides each row as a node would.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.evaluate import victims_saved
from node.ledger.fraud_costs import Costs, challenges, decisions
from node.ledger.statuses import FraudDecision

FRICTIONS_MINOR = (1_000.0, 3_000.0, 10_000.0, 20_000.0)
FROM = (0.001, 0.005, 0.02, 0.05)
NOBODY = 1.0
HEADER = (
    "friction", "challenged from", "honest challenged", "honest held", "honest refused", "victims flagged",
    "victims challenged", "value flagged", "cost per payment",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Band:
    costs: Costs
    honest_challenged: float  # this and the next two are shares of the honest payments
    honest_held: float
    honest_refused: float
    victims_met: float  # share of the incidents whose first payment is challenged, held or refused
    victims_challenged: float  # share of the incidents whose first payment is challenged
    value_met: float  # share of the stolen money that is challenged, held or refused
    cost_minor: float  # the expected cost per payment


def band(
    p: npt.NDArray[np.float64], amounts_minor: npt.NDArray[np.int64], fraud: npt.NDArray[np.int8],
    cases: npt.NDArray[Any], costs: Costs, stakes_minor: npt.NDArray[Any] | None = None,
) -> Band:  # fmt: skip
    stakes_minor = amounts_minor if stakes_minor is None else stakes_minor
    decided = decisions(p, stakes_minor, costs)
    challenged = challenges(p, stakes_minor, costs)
    decided[challenged] = FraudDecision.CHALLENGE
    honest, met = fraud == 0, decided != FraudDecision.ALLOW
    stolen = np.where(honest, 0, amounts_minor).astype(np.float64)
    leaks = {
        FraudDecision.ALLOW: (1.0, 0.0),
        FraudDecision.CHALLENGE: (costs.challenge_leaks_share, costs.challenge_friction_minor),
        FraudDecision.HOLD: (costs.hold_leaks_share, costs.wrong_hold_minor),
        FraudDecision.REFUSE: (0.0, costs.wrong_refusal_minor),
    }
    cost = sum(
        float(stolen[decided == one].sum()) * costs.loss_share * share + int((honest & (decided == one)).sum()) * wrong
        for one, (share, wrong) in leaks.items()
    )
    return Band(
        costs,
        float((decided[honest] == FraudDecision.CHALLENGE).mean()),
        float((decided[honest] == FraudDecision.HOLD).mean()),
        float((decided[honest] == FraudDecision.REFUSE).mean()),
        victims_saved(cases, fraud, met)["at_first"],
        victims_saved(cases, fraud, challenged)["at_first"],
        float(stolen[met].sum() / max(1.0, stolen.sum())),
        cost / len(p),
    )


def bands(
    p: npt.NDArray[np.float64], amounts_minor: npt.NDArray[np.int64], fraud: npt.NDArray[np.int8],
    cases: npt.NDArray[Any], costs: Costs, stakes_minor: npt.NDArray[Any] | None = None,
) -> list[Band]:  # fmt: skip
    """Evaluate no challenges at all, then the settings in `costs`, then a grid of other settings."""
    tried = [replace(costs, challenge_from=NOBODY), costs]
    tried += [
        replace(costs, challenge_friction_minor=friction, challenge_from=least)
        for friction in FRICTIONS_MINOR
        for least in FROM
    ]
    return [band(p, amounts_minor, fraud, cases, one, stakes_minor) for one in tried]


def rows_of(found: Sequence[Band]) -> list[list[str]]:
    """Format the results as a table, header first, with money in major units."""
    rows = [list(HEADER)]
    for number, one in enumerate(found):
        is_off, name = one.costs.challenge_from >= NOBODY, ("*" if number == 1 else "")
        rows.append([
            "-" if is_off else f"{one.costs.challenge_friction_minor / 100:g}{name}",
            "nobody" if is_off else f"{one.costs.challenge_from:g}",
            *(f"{share:.3%}" for share in (one.honest_challenged, one.honest_held, one.honest_refused)),
            *(f"{share:.1%}" for share in (one.victims_met, one.victims_challenged, one.value_met)),
            f"{one.cost_minor / 100:.3f}",
        ])  # fmt: skip
    return rows
