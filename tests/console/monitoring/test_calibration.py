"""Calibration, on the labels that are old enough."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.review.v1 import review_pb2

from console.monitoring import MATURE_S, Calibration, CalibrationWatch, calibration_of


def test_calibration_counts_what_was_scored() -> None:
    def label(score_ppm: int, version: str = "aa", *, is_fraud: bool) -> review_pb2.Label:
        return review_pb2.Label(score_ppm=score_ppm, is_fraud=is_fraud, model_version=version)

    found = calibration_of([
        label(900_000, is_fraud=True), label(300_000, is_fraud=False), label(600_000, is_fraud=False),
        label(0, "", is_fraud=True),
    ])  # fmt: skip
    assert (found.rows, found.fraud_share) == (3, pytest.approx(1 / 3))
    assert found.score_share == pytest.approx(0.6)
    assert calibration_of([]) == Calibration()


class Ledger:
    """Two pages of labels, the second call's token from the first; keeps what it was asked."""

    def __init__(self) -> None:
        self.asked: list[review_pb2.ListLabelsRequest] = []

    async def call(self, _stub: object, method: str, request: Any, _deadline_s: float) -> review_pb2.ListLabelsResponse:
        assert method == "ListLabels"
        self.asked.append(request)
        label = review_pb2.Label(score_ppm=400_000, is_fraud=not request.page_token, model_version="aa")
        return review_pb2.ListLabelsResponse(labels=[label], next_page_token="" if request.page_token else "more")


async def test_only_labels_that_are_old_enough_are_asked_for_page_by_page() -> None:
    ledger, now_ns = Ledger(), 1_800_000_000_000_000_000
    watch = CalibrationWatch(lambda: now_ns)
    labels = await watch._labels(ledger)  # type: ignore[arg-type]
    assert [label.is_fraud for label in labels] == [True, False]
    assert [one.page_token for one in ledger.asked] == ["", "more"]
    assert {one.until_ns for one in ledger.asked} == {now_ns - int(MATURE_S * 1e9)}
    metrics = {metric.name: metric.samples[0].value for metric in watch.collect()}
    assert metrics == {
        "kibubu_fraud_matured_rows": 0, "kibubu_fraud_matured_fraud_share": 0, "kibubu_fraud_matured_score_share": 0,
        "kibubu_fraud_matured_read_timestamp_seconds": now_ns / 1e9,
    }  # fmt: skip
