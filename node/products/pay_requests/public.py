"""The only names of the pay requests product that other products and the feed may import."""

from node.products.pay_requests.records import EXPIRE_S_MAX, OPEN, PayRequests, ask

__all__ = ["EXPIRE_S_MAX", "OPEN", "PayRequests", "ask"]
