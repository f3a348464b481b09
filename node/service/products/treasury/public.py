"""The only names of the treasury product that other products and the feed may import."""

from node.service.products.treasury.interest import check_interest_approval
from node.service.products.treasury.references import PENDING, USED, BankReferences, Conflict

__all__ = ["PENDING", "USED", "BankReferences", "Conflict", "check_interest_approval"]
