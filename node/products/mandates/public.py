"""The only names of the mandates product that other products and the feed may import."""

from node.products.mandates.consent_payments import ConsentPayments

__all__ = ["ConsentPayments"]
