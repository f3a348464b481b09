"""Delivers airtime through a provider, while the customer's money is reserved."""
