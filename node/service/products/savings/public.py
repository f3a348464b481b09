"""What other products may use of savings."""

from node.service.products.savings.orders import SAVE
from node.service.products.savings.orders import make_order as deposit

__all__ = ["SAVE", "deposit"]
