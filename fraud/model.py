"""Loads a trained model with its model card, checks that the two match, and scores payments with it."""

from __future__ import annotations

import hashlib
import json
import math
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.drift import RANGES
from fraud.evaluate import logit, platt, prior_shift
from fraud.model_file import read_trees
from fraud.stakes import Stakes, costs_in_kes, is_outside, rows_in_kes, stakes_in
from fraud.trees import Trees, TreesError
from kibubu_client.default_amounts import KES_REFERENCE_MINOR
from node.ledger import features, fraud_costs
from node.ledger.features import FEATURE_NAMES
from node.ledger.fraud_costs import COST_MAX, FIRST_COSTS, STOP_LOG_ODDS, Costs, CostsError, costs_from
from node.ledger.statuses import FraudDecision

MODEL_FILE, CARD_FILE, CARD_TEXT, METRICS_FILE = "model.cbm", "card.json", "CARD.md", "metrics.json"
SHIPPED = Path(__file__).parent / "model"
FIRST = Path(__file__).parent / "first_model"  # the model of release 0.1.0, whose nodes send fewer features
SECOND = Path(__file__).parent / "second_model"  # the model of release 0.2.0
PROTECTION = Path(__file__).parent / "protection_model"  # for clusters that have the `protection` setting
REASONS = 3
FILE_BYTES_MAX = 256 << 20
PASSED_ON_SHARE = 0.5  # the share of the amount that must have come from new payers
_STOPS, _FROM_NEW, _SHARE = map(FEATURE_NAMES.index, ("payer_stops", "from_new_share_1d", "share_of_available"))
_ALLOW = int(FraudDecision.ALLOW)
_NEEDED = ("model_sha256", "feature_schema", "platt", "costs", "golden", "drift", "report")

Floats = npt.NDArray[np.float32]


class ModelError(ValueError):
    """The model folder cannot be used; the message says why."""


@dataclass(frozen=True, slots=True)
class Scored:
    probabilities: Floats
    reasons: npt.NDArray[np.uint8]  # (n, 3): feature number + 1, strongest first, 0 = none
    decisions: npt.NDArray[np.uint8]  # FraudDecision
    challenges: npt.NDArray[np.bool_]  # true if a step-up challenge costs less than the decision


class Model:
    def __init__(self, trees: Trees, card: dict[str, Any], costs: Costs, sha256: str) -> None:
        self.trees = trees
        self._slope, self._shift = (float(number) for number in card["platt"])
        self.feature_count = trees.features_total  # a model of an earlier release reads only the first columns
        self.card = card
        self.fraud_share = _fraud_share(card)
        self.stakes = stakes_in(card)
        data = card.get("data", {})
        # Earlier releases trained on a ledger's own amounts, and such a model must keep getting them.
        self.scales_amounts = isinstance(data, dict) and (
            data.get("source") == "fraud/simulate" or data.get("amounts_in") == "KES"
        )
        self.costs = costs
        self.sha256 = sha256
        self.version = int(sha256[:8], 16)

    def in_own_units(self, rows: Floats, costs: Costs | None, reference_minor: int) -> tuple[Floats, Costs | None]:
        """Scale one currency's rows and costs to the amounts that the model was trained on."""
        if reference_minor in (0, KES_REFERENCE_MINOR) or not self.scales_amounts:
            return rows, costs
        return rows_in_kes(rows, reference_minor), costs and costs_in_kes(costs, reference_minor)

    def own_columns(self, rows: Floats) -> Floats:
        if rows.shape[1] < self.feature_count:
            raise ModelError(f"the model reads {self.feature_count} features, the rows have {rows.shape[1]}")
        return np.ascontiguousarray(rows[:, : self.feature_count])

    def raw(self, rows: Floats) -> npt.NDArray[np.float64]:
        """Return the uncalibrated log-odds."""
        return self.trees.raw(self.own_columns(rows))

    def probabilities(self, rows: Floats, costs: Costs | None = None) -> npt.NDArray[np.float64]:
        """Return each row's calibrated fraud probability."""
        raw = self.raw(rows)
        if self.feature_count > _STOPS:
            raw += (rows[:, _STOPS] > 0) * (STOP_LOG_ODDS / self._slope)
        return platt(raw, self._slope, self.shift(costs or self.costs))

    def score(self, rows: Floats, costs: Costs | None = None) -> Scored:
        """Score float32 rows (n, FEATURE_COUNT), and decide each by its expected cost.

        `costs` overrides the model card's costs. Reasons are computed only for rows that are challenged, held or
        refused.
        """
        costs = costs or self.costs
        probabilities = self.probabilities(rows, costs).astype(np.float32)
        reasons = np.zeros((len(rows), REASONS), dtype=np.uint8)
        # Most batches need no cost comparison.
        if probabilities.max(initial=0) < min(costs.alert_from, costs.challenge_from):
            return Scored(probabilities, reasons, np.full(len(rows), _ALLOW, np.uint8), np.zeros(len(rows), np.bool_))
        stakes_minor = self.stakes.of(rows)
        decided = fraud_costs.decisions(probabilities, stakes_minor, costs)
        challenged = fraud_costs.challenges(probabilities, stakes_minor, costs)
        if costs.challenge_from < 1:  # A node cannot hold an outside payment, and would refuse it instead.
            challenged |= (decided == FraudDecision.HOLD) & is_outside(rows)
        if self.feature_count > _STOPS and decided.max(initial=_ALLOW) != _ALLOW:
            self._ask_owners_only(rows, costs, decided, challenged)
        alerted = np.flatnonzero((decided != FraudDecision.ALLOW) | challenged)
        if len(alerted):
            reasons[alerted] = strongest(self.trees.contributions(self.own_columns(rows[alerted])))
        return Scored(probabilities, reasons, decided, challenged)

    def _ask_owners_only(
        self, rows: Floats, costs: Costs, decided: npt.NDArray[np.uint8], challenged: npt.NDArray[np.bool_]
    ) -> None:
        """Adjust `decided` and `challenged` in place, so that challenges go only to payers for whom they are useful.

        A stopped payment that passes on money just received from new payers is never challenged, because a mule can
        answer any challenge. Any other payment that is stopped only because of an earlier stop is challenged, or held
        for an analyst if a challenge is impossible.
        """
        is_stopped, is_passed_on = decided != _ALLOW, rows[:, _FROM_NEW] > PASSED_ON_SHARE * rows[:, _SHARE]
        challenged[is_stopped & is_passed_on] = False
        again = np.flatnonzero(is_stopped & ~is_passed_on & (rows[:, _STOPS] > 0))
        if len(again):
            plain = platt(self.raw(rows[again]), self._slope, self.shift(costs))
            again = again[fraud_costs.second_chances(plain, self.stakes.of(rows[again]), costs)]
            challenged[again], decided[again] = True, FraudDecision.HOLD

    def shift(self, costs: Costs) -> float:
        """Return the log-odds shift: the calibration's own, plus the prior shift to the fraud rate in `costs`."""
        if not costs.fraud_share or not self.fraud_share:
            return self._shift
        return self._shift + prior_shift(self.fraud_share, costs.fraud_share)

    def as_trained(self, probabilities: Floats, costs: Costs | None) -> Floats:
        """Undo the prior shift of the probabilities, so that a configured fraud rate is not mistaken for drift."""
        back = self._shift - self.shift(costs or self.costs)
        return platt(logit(probabilities), 1.0, back).astype(np.float32) if back else probabilities

    def check_golden(self) -> None:
        """Raises ModelError unless the card's rows score as they did when the model was trained."""
        rows = np.array(self.card["golden"]["rows"], dtype=np.float32)
        if not np.allclose(self.raw(rows), self.card["golden"]["raw"], rtol=0, atol=1e-9):
            raise ModelError(f"{CARD_FILE}: golden: the test rows score differently than when the model was trained")


def _fraud_share(card: dict[str, Any]) -> float:
    """Return the fraud rate that the card's probabilities are calibrated for, or 0 if it is not stated.

    Raises ModelError if it is invalid.
    """
    share = card.get("fraud_share", card["report"].get("fraud_share", 0.0))
    if not _are_numbers([share], 1) or not 0 <= share < 1:
        raise ModelError(f"{CARD_FILE}: fraud_share: must be a number from 0 to below 1")
    return float(share)


def strongest(contributions: npt.NDArray[np.float64]) -> npt.NDArray[np.uint8]:
    """Return the numbers + 1 of the three features that raised each score most, padded with 0."""
    order = np.argsort(-contributions, axis=1, kind="stable")[:, :REASONS]
    raises = np.take_along_axis(contributions, order, axis=1) > 0
    return np.where(raises, order + 1, 0).astype(np.uint8)


def sha256_of(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def load_model(folder: Path) -> Model:
    """Load and check the model in a folder.

    Raises ModelError for a missing or damaged file, a card of another model, an unknown feature schema, or golden rows
    whose scores have changed.
    """
    card, content = _card(folder)
    try:
        costs = costs_from(card["costs"])
        if card["feature_schema"] == features.schema_of(features.FIRST_FEATURE_COUNT):
            costs = costs_from(FIRST_COSTS | card["costs"])
        trees = read_trees(content)
    except CostsError as error:
        raise ModelError(f"{CARD_FILE}: {error}") from error
    except TreesError as error:
        raise ModelError(f"{MODEL_FILE}: {error}") from error
    if trees.features_total != (count := features.COUNTS_BY_SCHEMA[card["feature_schema"]]):
        raise ModelError(f"{MODEL_FILE}: has {trees.features_total} features, must have {count}")
    model = Model(trees, card, costs, card["model_sha256"])
    model.check_golden()
    return model


def _card(folder: Path) -> tuple[dict[str, Any], bytes]:
    """Return the validated card and the model's bytes.

    The file is read once, so the hashed bytes are the loaded ones.
    """
    try:
        for name in (CARD_FILE, MODEL_FILE):
            if (size := (folder / name).stat().st_size) > FILE_BYTES_MAX:
                raise ValueError(f"{name}: must be at most {FILE_BYTES_MAX} bytes, has {size}")
        card = json.loads((folder / CARD_FILE).read_text(encoding="utf-8"))
        content = (folder / MODEL_FILE).read_bytes()
    except (OSError, ValueError) as error:
        raise ModelError(f"{folder}: {error}") from error
    if not isinstance(card, dict):
        raise ModelError(f"{CARD_FILE}: must be an object")
    if card.get("format") == "paysim":
        raise ModelError(
            f"{CARD_FILE}: format: this model was trained on PaySim data, whose features a node does not compute"
        )
    for key in _NEEDED:
        if key not in card:
            raise ModelError(f"{CARD_FILE}: {key}: missing")
    if card["model_sha256"] != hashlib.sha256(content).hexdigest():
        raise ModelError(f"{CARD_FILE}: model_sha256: the card belongs to another model than {MODEL_FILE}")
    count = features.COUNTS_BY_SCHEMA.get(card["feature_schema"]) if isinstance(card["feature_schema"], int) else None
    if count is None:
        raise ModelError(f"{CARD_FILE}: feature_schema: trained on other features; train again")
    if not _are_numbers(card["platt"], 2) or card["platt"][0] <= 0:
        raise ModelError(f"{CARD_FILE}: platt: must be two numbers, a slope above 0 and a shift")
    for name, value, most in zip(Stakes._fields, stakes_in(card), (COST_MAX, 1), strict=True):
        if not _are_numbers([value], 1) or not 0 <= value <= most:
            raise ModelError(f"{CARD_FILE}: {name}: must be a number from 0 to {most:,}")
    rows, raw = (card["golden"].get(key) for key in ("rows", "raw")) if isinstance(card["golden"], dict) else (0, 0)
    if not isinstance(rows, list) or not rows or not all(_are_numbers(row, count) for row in rows):
        raise ModelError(f"{CARD_FILE}: golden.rows: must be rows of {count} numbers")
    if not _are_numbers(raw, len(rows)):
        raise ModelError(f"{CARD_FILE}: golden.raw: must be one number a row")
    drift, report = card["drift"], card["report"]
    if not isinstance(drift, dict) or list(drift) != [*FEATURE_NAMES[:count], "score"]:
        raise ModelError(f"{CARD_FILE}: drift: must have every feature and the score")
    for name, of_one in drift.items():
        if not _are_ranges(of_one):
            raise ModelError(f"{CARD_FILE}: drift.{name}: must be at most {RANGES - 1} edges, and one share more")
    if not isinstance(report, dict) or not _are_numbers([report.get("honest_held_share")], 1):
        raise ModelError(f"{CARD_FILE}: report.honest_held_share: must be a number")
    return card, content


def _are_numbers(value: Any, length: int) -> bool:
    """Return whether the value is a list of `length` finite numbers.

    Python's JSON parser accepts NaN, but nodes do not.
    """
    return (
        isinstance(value, list)
        and len(value) == length
        and all(isinstance(number, int | float) and math.isfinite(number) for number in value)
    )


def _are_ranges(of_one: Any) -> bool:
    edges = of_one.get("edges") if isinstance(of_one, dict) else None
    if not isinstance(edges, list) or len(edges) >= RANGES:
        return False
    return _are_numbers(edges, len(edges)) and _are_numbers(of_one.get("shares"), len(edges) + 1)
