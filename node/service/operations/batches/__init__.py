"""Batches of pay-outs that a business submits with its key."""
