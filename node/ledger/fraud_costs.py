"""What to do with a payment, given how likely it is fraud: whichever costs least on average.

Pure, and never part of apply. A payment that goes through loses its amount when it is fraud; one that is held costs an
analyst's minutes and an honest customer's patience; one that is refused costs that customer's trust.
"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from node.ledger.statuses import FraudDecision


@dataclass(frozen=True, slots=True)
class Costs:
    """In minor units, and shares of the amount."""

    loss_share: float = 0.9  # of a stolen amount that is never seen again
    wrong_hold_minor: float = 20_000.0
    wrong_refusal_minor: float = 80_000.0
    hold_leaks_share: float = 0.05  # of the frauds that an analyst lets go
    alert_from: float = 0.0125  # below this probability nothing is held, however large
    challenge_friction_minor: float = 15_000.0  # of suspecting an honest payer, who may also fail or give up
    challenge_leaks_share: float = 0.15  # of the frauds in which the payer answers so that it goes on
    challenge_from: float = 0.002  # below this probability nobody is asked; 1 = nobody at all
    fraud_share: float = 0.0  # of all payments, which probabilities are shifted to; 0 = as in the model's training


FIRST_COSTS = {
    "alert_from": 0.05, "challenge_friction_minor": 500.0, "challenge_leaks_share": 0.5, "challenge_from": 0.03,
}  # fmt: skip
"""The defaults of release 0.1.0. They hold where a card or a document leaves a cost out, so neither changes its meaning
with an upgrade."""
STOP_LOG_ODDS = 5.0
"""Added while the payer has a recent stop that no right answer has cleared. A stopped thief tries a smaller amount,
which a history where nothing was stopped cannot teach."""
FRAUD_SHARE_MAX = 0.5
COST_MAX = 10**15  # also refuses infinity, of which no average can be taken
_SHARES = ("loss_share", "hold_leaks_share", "alert_from", "challenge_leaks_share", "challenge_from")


class CostsError(ValueError):
    """The message names the cost and the rule."""


def costs_from(table: Any) -> Costs:
    """Raises CostsError."""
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
    """FraudDecision a row: ALLOW, HOLD or REFUSE."""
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
    """Whether a question costs less than what else could be decided, a row: the band between allow and hold."""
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
    """Of payments that are stopped, by their probabilities without the payer's earlier stops: whether to ask instead.
    An owner whose session broke off at a question must not be locked out by trying again."""
    is_mild = decisions(probabilities, amounts_minor, costs) == FraudDecision.ALLOW
    return np.asarray((is_mild & (costs.challenge_from < 1)) | challenges(probabilities, amounts_minor, costs))


def hold_probability(amount_minor: float, costs: Costs) -> float:
    """The probability from which a payment of this amount is held: for people who read cards and settings."""
    saved = costs.loss_share * (1.0 - costs.hold_leaks_share) * amount_minor
    return max(costs.alert_from, costs.wrong_hold_minor / (costs.wrong_hold_minor + saved))


def challenge_probability(amount_minor: float, costs: Costs) -> float:
    """The probability from which a question about this amount costs less than letting it go."""
    saved = costs.loss_share * (1.0 - costs.challenge_leaks_share) * amount_minor
    return max(costs.challenge_from, costs.challenge_friction_minor / (costs.challenge_friction_minor + saved))
