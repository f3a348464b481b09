"""Accounts as a business sees them, and what an agent may change of them."""
