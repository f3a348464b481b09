"""Payments by column: what customers pay every day is decided together, without an object for each.

Sends, tills, bills, withdrawals and airtime that break no rule go this way. Whatever else arrives with them, and
whatever the fraud check or the ledger objects to later, takes its place in the same round as an order of the stages.
Log and outcomes are the same bytes either way (tests/service/payments/fast_path).

Rows of a batch go by column, too, in rounds of their own (node/service/products/bulk/fast_path.py).
"""
