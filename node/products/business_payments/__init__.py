"""Carries out the API orders that make, quote or reverse a single payment."""
