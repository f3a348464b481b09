"""The only names of the mandates product that other products and the feed may import."""

from node.products.mandates.orders import ConsentPayments

__all__ = ["ConsentPayments"]
