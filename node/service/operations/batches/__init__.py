"""Payout batches that a business submits with its API key."""
