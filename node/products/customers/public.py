"""The only names of the customers product that other products may import."""

from node.products.customers.records import CustomerStates

__all__ = ["CustomerStates"]
