"""This module computes the geometry of three charts: a balance over time, related payments, and reported money.

The payments of a fraud report are grouped into boxes, with one column for each step.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from itertools import count
from typing import NamedTuple

from kibubu.fraud_reports.v1.fraud_reports_pb2 import FraudReport, PathStep
from kibubu.review.v1 import review_pb2

from console.web import flows

WIDTH, HEIGHT, MARGIN = 640, 160, 12
HEAD, FOOT = 18, 24  # margins for the highest balance above and the times below
GRAPH, RING, DOT = 460, 165, 7
NAME_LETTERS_MAX = 16
_BOX_HEIGHT = 102  # five lines


class BalanceChart(NamedTuple):
    path: str
    dots: list[tuple[review_pb2.HistoryItem, tuple[float, float]]]
    highest_minor: int


class Account(NamedTuple):
    name: str
    role: str
    x: int
    y: int


class ChartArrow(NamedTuple):
    link: review_pb2.Link
    path: str
    width: float


def balance_chart(items: Sequence[review_pb2.HistoryItem]) -> BalanceChart:
    """Return a step chart of the balance, with a dot for each payment. `items` is newest first and not empty."""
    rows = list(reversed(items))
    first_ns, last_ns = rows[0].timestamp_ns, rows[-1].timestamp_ns
    most = max(1, *(item.balance_after_minor for item in rows))
    points = [
        (
            MARGIN + (WIDTH - 2 * MARGIN) * ((item.timestamp_ns - first_ns) / max(1, last_ns - first_ns)),
            HEIGHT - MARGIN - (HEIGHT - 2 * MARGIN) * max(0, item.balance_after_minor) / most,
        )
        for item in rows
    ]
    line = f"M{points[0][0]:.1f} {points[0][1]:.1f}" + "".join(f"H{x:.1f}V{y:.1f}" for x, y in points[1:])
    return BalanceChart(line, list(zip(rows, points, strict=True)), most)


def link_graph(
    links: Sequence[review_pb2.Link], payer: review_pb2.Party, payee: review_pb2.Party
) -> tuple[list[Account], list[ChartArrow]]:
    """Place the accounts on a ring, with the payer at the left and the payee at the right.

    An arrow's width is proportional to its amount.
    """
    names: dict[int, str] = {}
    for link in links:
        names.setdefault(link.from_account, link.from_name)
        names.setdefault(link.to_account, link.to_name)
    for party in (payer, payee):
        names.setdefault(party.account_number, party.name)
    roles = {payee.account_number: "payee", payer.account_number: "payer"}
    places = _places(list(names), payer.account_number, payee.account_number)
    accounts = [
        Account(names[number][:NAME_LETTERS_MAX], roles.get(number, "other"), round(x), round(y))
        for number, (x, y) in places.items()
    ]
    most = max(link.amount_minor for link in links)
    return accounts, [_arrow(link, places, most) for link in links]


def _places(accounts: list[int], payer: int, payee: int) -> dict[int, tuple[float, float]]:
    others = [account for account in accounts if account not in (payer, payee)]
    half = (len(others) + 1) // 2
    ring = [payer, *others[:half], payee, *others[half:]]
    step = 2 * math.pi / len(ring)
    middle = GRAPH / 2
    return {
        account: (middle - RING * math.cos(number * step), middle - RING * math.sin(number * step))
        for number, account in enumerate(ring)
    }


def _arrow(link: review_pb2.Link, places: dict[int, tuple[float, float]], most: int) -> ChartArrow:
    (x1, y1), (x2, y2) = places[link.from_account], places[link.to_account]
    far = math.hypot(x2 - x1, y2 - y1) or 1.0
    x2, y2 = x2 - (x2 - x1) * (DOT + 3) / far, y2 - (y2 - y1) * (DOT + 3) / far
    bend = 0.12  # so that opposite arrows do not overlap
    middle = (x1 + x2) / 2 + (y2 - y1) * bend, (y1 + y2) / 2 - (x2 - x1) * bend
    path = f"M{x1:.0f} {y1:.0f}Q{middle[0]:.0f} {middle[1]:.0f} {x2:.0f} {y2:.0f}"
    return ChartArrow(link, path, width=1 + 4 * link.amount_minor / most)


def money_path_of(report: FraudReport) -> tuple[flows.Picture, dict[flows.Key, list[PathStep]]]:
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
