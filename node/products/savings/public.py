"""What other products may use of savings."""

from node.products.savings.orders import SAVE
from node.products.savings.orders import make_order as deposit

__all__ = ["SAVE", "deposit"]
