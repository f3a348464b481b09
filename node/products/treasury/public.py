"""The only names of the treasury product that other products and the feed may import."""

from node.products.treasury.records import (
    DEBIT,
    ISO,
    LINES,
    PENDING,
    USED,
    BankReferences,
    Conflict,
    FloatLine,
    day_in,
    enter,
    line_of,
    near,
)
from node.products.treasury.terms import check_interest_approval

__all__ = [
    "DEBIT",
    "ISO",
    "LINES",
    "PENDING",
    "USED",
    "BankReferences",
    "Conflict",
    "FloatLine",
    "check_interest_approval",
    "day_in",
    "enter",
    "line_of",
    "near",
]
