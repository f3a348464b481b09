"""The only names of the treasury product that other products and the feed may import."""

from node.products.treasury.interest import check_interest_approval
from node.products.treasury.references import PENDING, USED, BankReferences, Conflict
from node.products.treasury.register import DEBIT, ISO, LINES, FloatLine, day_in, enter, line_of, near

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
