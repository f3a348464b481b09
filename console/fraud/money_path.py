"""This module groups the payments of a fraud report into the boxes of a picture, with one column for each step."""

from __future__ import annotations

from collections import defaultdict
from itertools import count

from kibubu.fraud_reports.v1.fraud_reports_pb2 import FraudReport, PathStep

from console.web import flows

_BOX_HEIGHT = 102  # five lines


def picture_of(report: FraudReport) -> tuple[flows.Picture, dict[flows.Key, list[PathStep]]]:
    """Return the picture, and the payments into each of its boxes. Cancelled payments moved nothing, and are left out.

    Outside recipients share their partner's account, so their own numbers tell them apart.
    """
    parties = defaultdict[tuple[int, str], int](count(1).__next__)
    victim, steps = (0, parties[report.account_number, ""]), [one for one in report.path if not one.is_cancelled]
    links = [
        (
            (one.depth - 1, parties[one.from_account, ""]),
            (one.depth, parties[one.to_account, one.to_number if one.is_exit else ""]),
            one.amount_minor,
        )
        for one in steps
    ]
    picture = flows.lay_out(links, victim, 1 + max([1, *(one.depth for one in steps)]), _BOX_HEIGHT)
    received = {(box.column, box.account): list[PathStep]() for box in picture.boxes}
    for step, (_, target, _) in zip(steps, links, strict=True):
        received[target if target in received else (step.depth, flows.OTHERS)].append(step)
    return picture, received
