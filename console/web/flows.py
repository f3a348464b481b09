"""This module lays out a picture of money that flows between columns of accounts. templates/flows.html draws it.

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
BOX_WIDTH, BOX_HEIGHT = 200, 66
_WIDTH_MIN, _COLUMN_MIN, _GAP, _HEAD, _TIP = 880, 250, 14, 30, 9
_STROKE_MIN, _STROKE_MAX = 1.5, 14.0
Key = tuple[int, int]  # a column and an account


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
    height: int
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
    columns_x: Sequence[float]
    width: int
    height: int


def picture_of(transfers: Iterable[Transfer], subjects: Sequence[int]) -> Picture:
    """Lay out payments that each have a subject on at least one side. The first subject always has its own box."""
    own = {*subjects}
    links = [
        ((SUBJECTS if payer in own else SENDERS, payer), (SUBJECTS if payee in own else RECIPIENTS, payee), amount)
        for payer, payee, amount in transfers
    ]
    return lay_out(links, (SUBJECTS, subjects[0]), 3, BOX_HEIGHT)


def lay_out(links: Sequence[tuple[Key, Key, int]], first: Key, columns: int, box_height: int) -> Picture:
    """Lay out payments, each with its source, its target and its amount. `first` heads its column."""
    volumes, width = [Counter[int]() for _ in range(columns)], max(_WIDTH_MIN, columns * _COLUMN_MIN)
    columns_x = [1 + column * (width - BOX_WIDTH - 2) / (columns - 1) for column in range(columns)]
    for source, target, amount_minor in links:
        for column, account in (source, target):
            volumes[column][account] += amount_minor
    ranked = [[account for account, _ in volume.most_common()] for volume in volumes]
    ranked[first[0]] = list(dict.fromkeys((first[1], *ranked[first[0]])))
    rows = min(max(map(len, ranked)), BOXES_MAX)
    boxes = {
        (box.column, box.account): box
        for column, x in enumerate(columns_x)
        for box in _column(column, x, ranked[column], rows, box_height)
    }
    sums = defaultdict[tuple[Key, Key], list[int]](list)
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
    return Picture([*boxes.values()], arrows, columns_x, width, _HEAD + rows * (box_height + _GAP))


def _column(column: int, x: float, accounts: list[int], rows: int, height: int) -> list[Box]:
    shown = [(account, 1) for account in accounts]
    if len(shown) > BOXES_MAX:
        shown[BOXES_MAX - 1 :] = [(OTHERS, len(shown) - BOXES_MAX + 1)]
    step = height + _GAP
    top = _HEAD + (rows - len(shown)) * step / 2
    return [Box(column, account, count, x, top + row * step, height) for row, (account, count) in enumerate(shown)]


def _path(source: Box, target: Box) -> str:
    """Return an SVG path. Payments between subjects run downwards on the right, and upwards on the left."""
    y1, y2 = source.y + source.height / 2, target.y + target.height / 2
    if source.column != target.column:
        x1, x2 = source.x + BOX_WIDTH, target.x - _TIP
        return f"M{x1} {y1}C{(x1 + x2) / 2} {y1} {(x1 + x2) / 2} {y2} {x2} {y2}"
    side = 1 if y2 > y1 else -1
    x, bulge = source.x + BOX_WIDTH * (side > 0), side * (40 + abs(y2 - y1) / 8)
    y1, y2 = y1 + side * source.height / 3, y2 - side * target.height / 3
    return f"M{x} {y1}C{x + bulge} {y1} {x + bulge} {y2} {x + side * _TIP} {y2}"
