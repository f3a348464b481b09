"""Sends money to an account in another currency, at a quoted exchange rate."""
