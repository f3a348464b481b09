"""Holds the loaded models: the champion that decides, a challenger in shadow mode, and the previous model for rollback.

A slot changes by one assignment between batches, so each batch is scored by a single model.
"""

from __future__ import annotations

import logging

import numpy as np
import numpy.typing as npt

from fraud.drift import Drift
from fraud.model import Model, ModelError, Scored
from node.ledger.fraud_costs import Costs
from node.ledger.statuses import FraudDecision

_log = logging.getLogger("kibubu.fraud")


class Slots:
    def __init__(self, champion: Model, *older: Model) -> None:
        """Start with a champion.

        `older`, newest first, are the fallbacks for older nodes, which send fewer features than the champion reads.
        """
        self._older = older
        self.champion = champion
        self.challenger: Model | None = None
        self.previous: Model | None = None
        self.drift = Drift(champion.card["drift"])

    def promote(self, model: Model) -> None:
        """Make the model the champion, and keep the old champion for rollback."""
        self.champion, self.previous = model, self.champion
        self.drift = Drift(model.card["drift"])
        if self.challenger is not None and self.challenger.sha256 == model.sha256:
            self.challenger = None

    def challenge(self, model: Model) -> None:
        """Make the model the challenger, which scores payments without deciding them."""
        self.challenger = model

    def roll_back(self) -> Model:
        """Swap the champion with the previous model, and return it. Raises ModelError if there is no previous model."""
        if self.previous is None:
            raise ModelError("there is no model to roll back to")
        self.promote(self.previous)
        return self.champion

    def model_for(self, rows: npt.NDArray[np.float32]) -> Model:
        """Return the champion or, if the rows have too few features for it, an older model.

        Raises ModelError if none fits.
        """
        for model in (self.champion, self.previous, *self._older):
            if model is not None and model.feature_count <= rows.shape[1]:
                return model
        raise ModelError(f"feature_schema: no model here reads only {rows.shape[1]} features")

    def score(self, rows: npt.NDArray[np.float32], costs: Costs | None = None, reference_minor: int = 0) -> Scored:
        """Score the rows with the deciding model, which is normally the champion."""
        model = self.model_for(rows)
        return model.score(*model.in_own_units(rows, costs, reference_minor))

    def note(
        self, rows: npt.NDArray[np.float32], scored: Scored, costs: Costs | None = None, reference_minor: int = 0
    ) -> Scored | None:
        """Update the drift counts and return the challenger's scores, if any.

        No payment waits for this work. A challenger that raises an exception is dropped.
        """
        if self.champion.feature_count > rows.shape[1]:
            return None
        probabilities = self.champion.as_trained(scored.probabilities, costs)
        scaled, _ = self.champion.in_own_units(rows, None, reference_minor)
        self.drift.note(self.champion.own_columns(scaled), probabilities)
        if self.challenger is None or self.challenger.feature_count > rows.shape[1]:
            return None
        try:
            return self.challenger.score(*self.challenger.in_own_units(rows, costs, reference_minor))
        except Exception:  # no failure of a challenger may stop the sidecar
            _log.exception("challenger %s failed and is dropped", self.challenger.sha256[:8])
            self.challenger = None
            return None


def disagreements(scored: Scored, shadow: Scored) -> dict[str, int]:
    """Count the rows on which the challenger agrees with the champion, is stricter, or is milder."""
    champion_alerts = scored.decisions != FraudDecision.ALLOW
    shadow_alerts = shadow.decisions != FraudDecision.ALLOW
    return {
        "agrees": int(np.count_nonzero(champion_alerts == shadow_alerts)),
        "stricter": int(np.count_nonzero(shadow_alerts & ~champion_alerts)),
        "milder": int(np.count_nonzero(champion_alerts & ~shadow_alerts)),
    }
