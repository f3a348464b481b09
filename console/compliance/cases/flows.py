"""This module lays out the picture of a case's money flows: senders, the case's accounts, and recipients.

Each column shows its largest accounts, and one more box for all the others, so the picture's totals are complete.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

SENDERS, SUBJECTS, RECIPIENTS = range(3)
OTHERS = 0  # in place of an account number
BOXES_MAX = 7  # in one column
WIDTH, BOX_WIDTH, BOX_HEIGHT = 880, 200, 66
_ROW, _HEAD, _TIP = 80, 30, 9
_STROKE_MIN, _STROKE_MAX = 1.5, 14.0
_Key = tuple[int, int]  # a column and an account


class Transfer(NamedTuple):
    payer: int
    payee: int
    amount_minor: int


@dataclass(slots=True)
class Box:
    column: int
    account: int
    accounts: int  # how many accounts the box stands for
    x: float
    y: float
    in_minor: int = 0
    out_minor: int = 0
    payments: int = 0


@dataclass(frozen=True, slots=True)
class Arrow:
    source: Box
    target: Box
    amount_minor: int
    payments: int
    path: str
    stroke: float


@dataclass(frozen=True, slots=True)
class Picture:
    boxes: Sequence[Box]
    arrows: Sequence[Arrow]
    height: int


def picture_of(transfers: Iterable[Transfer], subjects: Sequence[int]) -> Picture:
    """Lay out payments that each have a subject on at least one side. The first subject always has its own box."""
    own, volumes = {*subjects}, [Counter[int]() for _ in range(3)]
    links = [
        ((SUBJECTS if payer in own else SENDERS, payer), (SUBJECTS if payee in own else RECIPIENTS, payee), amount)
        for payer, payee, amount in transfers
    ]
    for source, target, amount_minor in links:
        for column, account in (source, target):
            volumes[column][account] += amount_minor
    ranked = [[account for account, _ in volume.most_common()] for volume in volumes]
    ranked[SUBJECTS] = list(dict.fromkeys((subjects[0], *ranked[SUBJECTS])))
    rows = min(max(map(len, ranked)), BOXES_MAX)
    boxes = {(box.column, box.account): box for column in range(3) for box in _column(column, ranked[column], rows)}
    sums = defaultdict[tuple[_Key, _Key], list[int]](list)
    for source, target, amount_minor in links:
        start, end = (key if key in boxes else (key[0], OTHERS) for key in (source, target))
        boxes[start].out_minor += amount_minor
        boxes[end].in_minor += amount_minor
        for key in {start, end}:
            boxes[key].payments += 1
        if start != end:
            sums[start, end].append(amount_minor)
    largest_minor = max([1, *map(sum, sums.values())])
    arrows = [
        Arrow(
            boxes[start], boxes[end], sum(amounts), len(amounts), _path(boxes[start], boxes[end]),
            round(max(_STROKE_MIN, _STROKE_MAX * sum(amounts) / largest_minor), 1),
        )
        for (start, end), amounts in sums.items()
    ]  # fmt: skip
    return Picture([*boxes.values()], arrows, _HEAD + rows * _ROW)


def _column(column: int, accounts: list[int], rows: int) -> list[Box]:
    shown = [(account, 1) for account in accounts]
    if len(shown) > BOXES_MAX:
        shown[BOXES_MAX - 1 :] = [(OTHERS, len(shown) - BOXES_MAX + 1)]
    x, top = 1 + column * (WIDTH - BOX_WIDTH - 2) / 2, _HEAD + (rows - len(shown)) * _ROW / 2
    return [Box(column, account, count, x, top + row * _ROW) for row, (account, count) in enumerate(shown)]


def _path(source: Box, target: Box) -> str:
    """Return an SVG path. Payments between subjects run downwards on the right, and upwards on the left."""
    y1, y2 = source.y + BOX_HEIGHT / 2, target.y + BOX_HEIGHT / 2
    if source.column != target.column:
        x1, x2 = source.x + BOX_WIDTH, target.x - _TIP
        return f"M{x1} {y1}C{(x1 + x2) / 2} {y1} {(x1 + x2) / 2} {y2} {x2} {y2}"
    side = 1 if y2 > y1 else -1
    x, bulge = source.x + BOX_WIDTH * (side > 0), side * (40 + abs(y2 - y1) / 8)
    y1, y2 = y1 + side * BOX_HEIGHT / 3, y2 - side * BOX_HEIGHT / 3
    return f"M{x} {y1}C{x + bulge} {y1} {x + bulge} {y2} {x + side * _TIP} {y2}"
