"""Which models are loaded: the champion decides, a challenger scores in its shadow, and the one before waits for a
roll-back. Changing a slot is one assignment between two batches: a batch is scored by one model."""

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
    def __init__(self, champion: Model, first: Model | None = None) -> None:
        """`first` scores for nodes that send fewer features than the champion reads."""
        self._first = first
        self.champion = champion
        self.challenger: Model | None = None
        self.previous: Model | None = None
        self.drift = Drift(champion.card["drift"])

    def promote(self, model: Model) -> None:
        """Makes the model the champion."""
        self._use(model)

    def challenge(self, model: Model) -> None:
        """Makes the model the challenger."""
        self.challenger = model

    def roll_back(self) -> Model:
        """Raises ModelError when no other model was in use before."""
        if self.previous is None:
            raise ModelError("there is no model to roll back to")
        self._use(self.previous)
        return self.champion

    def _use(self, model: Model) -> None:
        self.champion, self.previous = model, self.champion
        self.drift = Drift(model.card["drift"])
        if self.challenger is not None and self.challenger.sha256 == model.sha256:
            self.challenger = None

    def model_for(self, rows: npt.NDArray[np.float32]) -> Model:
        """Raises ModelError."""
        for model in (self.champion, self.previous, self._first):
            if model is not None and model.feature_count <= rows.shape[1]:
                return model
        raise ModelError(f"feature_schema: no model here reads only {rows.shape[1]} features")

    def score(self, rows: npt.NDArray[np.float32], costs: Costs | None = None) -> Scored:
        """The champion's scores, which decide."""
        return self.model_for(rows).score(rows, costs)

    def note(self, rows: npt.NDArray[np.float32], scored: Scored, costs: Costs | None = None) -> Scored | None:
        """Work that no payment waits for: the drift and the challenger's scores. A failing challenger is dropped."""
        if self.champion.feature_count > rows.shape[1]:
            return None
        probabilities = self.champion.as_trained(scored.probabilities, costs)
        self.drift.note(self.champion.own_columns(rows), probabilities)
        if self.challenger is None or self.challenger.feature_count > rows.shape[1]:
            return None
        try:
            return self.challenger.score(rows, costs)
        except Exception:  # whatever it is, the sidecar goes on
            _log.exception("challenger %s failed and is dropped", self.challenger.sha256[:8])
            self.challenger = None
            return None


def disagreements(scored: Scored, shadow: Scored) -> dict[str, int]:
    """How often the challenger would have decided otherwise: more strictly, or less."""
    champion_alerts = scored.decisions != FraudDecision.ALLOW
    shadow_alerts = shadow.decisions != FraudDecision.ALLOW
    return {
        "agrees": int(np.count_nonzero(champion_alerts == shadow_alerts)),
        "stricter": int(np.count_nonzero(shadow_alerts & ~champion_alerts)),
        "milder": int(np.count_nonzero(champion_alerts & ~shadow_alerts)),
    }
