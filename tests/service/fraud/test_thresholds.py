"""Thresholds as a document: what is left out means what it meant in release 0.1.0, and what is wrong is named."""

from __future__ import annotations

from dataclasses import replace

import pytest

from node.ledger.fraud_costs import Costs
from node.service.fraud.thresholds import KIND, Thresholds, check_document, thresholds_from
from node.service.settings.documents import KINDS

RELEASED = Costs(alert_from=0.05, challenge_friction_minor=500, challenge_leaks_share=0.5, challenge_from=0.03)


def test_a_document_changes_what_it_names() -> None:
    read = thresholds_from(b"alert_from = 0.2\ntwo_person_above_minor = 100", 4)
    assert read == Thresholds(4, replace(RELEASED, alert_from=0.2), 100)
    assert read.one_analyst_max_minor(404) == 100
    assert thresholds_from(b"challenge_spares_h = 72").challenge_spares_h == 72
    assert thresholds_from(b"fraud_share = 0.5").costs.fraud_share == 0.5
    assert thresholds_from(b"") == Thresholds(costs=RELEASED)


@pytest.mark.parametrize(
    ("body", "complaint"),
    [
        (b"\xff", "body: must be TOML"),
        (b"loss_share", "body: must be TOML"),
        (b"challenge_spares_h = 73", "challenge_spares_h: must be a whole number from 0 to 72"),
        (b"fraud_share = 0.5001", "fraud_share: must be at most 0.5"),
        (b"fraud_share = 0.6", "fraud_share: must be at most 0.5"),
        (b'pin_cool_down = "refuse"', "pin_cool_down: must be ask or hold"),
        (b"nonsense = 1", "nonsense: unknown"),
        (b"loss_share = 1.5", "loss_share: must be at most 1"),
        (b"wrong_hold_minor = -1", "wrong_hold_minor: must be a number from 0"),
        (b"wrong_hold_minor = nan", "wrong_hold_minor: must be a number from 0"),
        (b"two_person_above_minor = 1.5", "two_person_above_minor: must be a whole number"),
        (b"two_person_above_minor = true", "two_person_above_minor: must be a whole number"),
    ],
)
def test_a_wrong_document_is_refused(body: bytes, complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        check_document("", body)


@pytest.mark.parametrize("kind", [KIND, "fraud_rules"])
def test_there_is_one_document_for_all(kind: str) -> None:
    assert KINDS[kind]("", b"") == KINDS[kind]("all", b"") == "all"
    with pytest.raises(ValueError, match="key: must be all"):
        KINDS[kind]("KES", b"")
