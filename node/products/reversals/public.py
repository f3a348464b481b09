"""The only names of the reversals product that other products and the feed may import."""

from node.products.reversals.orders import RESERVED_S, decide_by_ns
from node.products.reversals.records import sent_back

__all__ = ["RESERVED_S", "decide_by_ns", "sent_back"]
