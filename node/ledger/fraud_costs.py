"""Chooses the fraud decision with the lowest expected cost, given a payment's probability of fraud.

An allowed payment loses its amount if it is fraud. A held payment costs an analyst's time and an honest customer's
patience. A refused payment costs that customer's trust. These functions are pure, and are never part of applying an
entry.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger.statuses import FraudDecision


@dataclass(frozen=True, slots=True)
class Costs:
    """The costs and thresholds of fraud decisions, in minor units and as shares of the amount."""

    loss_share: float = 0.9  # the share of a stolen amount that is never recovered
    wrong_hold_minor: float = 20_000.0
    wrong_refusal_minor: float = 80_000.0
    hold_leaks_share: float = 0.05  # the share of held frauds that an analyst releases
    alert_from: float = 0.0125  # below this probability nothing is held, however large
    challenge_friction_minor: float = 15_000.0  # the cost of challenging an honest payer, who may also fail or give up
    challenge_leaks_share: float = 0.15  # the share of challenged frauds that pass the challenge
    challenge_from: float = 0.002  # below this probability nobody is challenged; 1 disables challenges
    fraud_share: float = 0.0  # the fraud rate to which probabilities are recalibrated; 0 keeps the model's


FIRST_COSTS = {
    "alert_from": 0.05, "challenge_friction_minor": 500.0, "challenge_leaks_share": 0.5, "challenge_from": 0.03,
}  # fmt: skip
"""The defaults of release 0.1.0.

They apply where a model card or a document omits a cost, so that an upgrade changes the meaning of neither.
"""
STOP_LOG_ODDS = 5.0
"""The log-odds added to the score while the payer has a recent stop that no correct answer has cleared.

A thief who is stopped tries a smaller amount, and the model cannot learn that from data in which nothing was stopped.
"""
FRAUD_SHARE_MAX = 0.5
COST_MAX = 10**15  # also rejects infinity, which has no expected value
_SHARES = ("loss_share", "hold_leaks_share", "alert_from", "challenge_leaks_share", "challenge_from")


class CostsError(ValueError):
    """A cost setting is invalid. The message names the cost and the rule."""


def costs_from(table: Any) -> Costs:
    """Validate a table of costs and return it with defaults filled in. Raise CostsError if it is invalid."""
    defaults = asdict(Costs())
    if not isinstance(table, dict):
        raise CostsError("costs: must be a table")
    unknown = set(table) - set(defaults)
    if unknown:
        raise CostsError(f"costs.{min(unknown)}: unknown; there are {', '.join(defaults)}")
    for name, value in table.items():
        if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= COST_MAX:
            raise CostsError(f"costs.{name}: must be a number from 0 to {COST_MAX:,}, is {str(value)[:40]!r}")
        if name in _SHARES and value > 1:
            raise CostsError(f"costs.{name}: must be at most 1, is {value!r}")
        if name == "fraud_share" and value > FRAUD_SHARE_MAX:
            raise CostsError(f"costs.{name}: must be at most {FRAUD_SHARE_MAX}, is {value!r}")
    return Costs(**(defaults | table))


def decisions(
    probabilities: npt.NDArray[np.floating[Any]], amounts_minor: npt.NDArray[Any], costs: Costs
) -> npt.NDArray[np.uint8]:
    """Return the cheapest `FraudDecision` for each payment: ALLOW, HOLD or REFUSE."""
    p = probabilities.astype(np.float64)
    lost = p * costs.loss_share * amounts_minor
    held = lost * costs.hold_leaks_share + (1.0 - p) * costs.wrong_hold_minor
    refused = (1.0 - p) * costs.wrong_refusal_minor
    decided = np.full(len(p), FraudDecision.ALLOW, dtype=np.uint8)
    alerts = (p >= costs.alert_from) & (np.minimum(held, refused) < lost)
    decided[alerts] = np.where(refused < held, FraudDecision.REFUSE, FraudDecision.HOLD)[alerts]
    return decided


def challenges(
    probabilities: npt.NDArray[np.floating[Any]], amounts_minor: npt.NDArray[Any], costs: Costs
) -> npt.NDArray[np.bool_]:
    """Return, for each payment, whether a step-up challenge costs less than allowing, holding or refusing it."""
    p = probabilities.astype(np.float64)
    lost = p * costs.loss_share * amounts_minor
    challenge_cost = lost * costs.challenge_leaks_share + (1.0 - p) * costs.challenge_friction_minor
    held = lost * costs.hold_leaks_share + (1.0 - p) * costs.wrong_hold_minor
    refused = (1.0 - p) * costs.wrong_refusal_minor
    others = np.where(p >= costs.alert_from, np.minimum(np.minimum(held, refused), lost), lost)
    return np.asarray((p >= costs.challenge_from) & (costs.challenge_from < 1) & (challenge_cost < others))


def second_chances(
    probabilities: npt.NDArray[np.floating[Any]], amounts_minor: npt.NDArray[Any], costs: Costs
) -> npt.NDArray[np.bool_]:
    """Return, for each stopped payment, whether to challenge the payer instead.

    `probabilities` must exclude the effect of the payer's earlier stops. An owner whose session broke off at a
    challenge must not be locked out for trying again.
    """
    is_mild = decisions(probabilities, amounts_minor, costs) == FraudDecision.ALLOW
    return np.asarray((is_mild & (costs.challenge_from < 1)) | challenges(probabilities, amounts_minor, costs))


def hold_probability(amount_minor: float, costs: Costs) -> float:
    """Return the fraud probability from which a payment of this amount is held. It is used for display only."""
    saved = costs.loss_share * (1.0 - costs.hold_leaks_share) * amount_minor
    return max(costs.alert_from, costs.wrong_hold_minor / (costs.wrong_hold_minor + saved))


def challenge_probability(amount_minor: float, costs: Costs) -> float:
    """Return the fraud probability from which challenging a payment of this amount costs less than allowing it."""
    saved = costs.loss_share * (1.0 - costs.challenge_leaks_share) * amount_minor
    return max(costs.challenge_from, costs.challenge_friction_minor / (costs.challenge_friction_minor + saved))
