"""The only names of the pay requests product that other products and the feed may import."""

from node.products.pay_requests.from_operations import ask
from node.products.pay_requests.requests import EXPIRE_S_MAX, PayRequests

__all__ = ["EXPIRE_S_MAX", "PayRequests", "ask"]
