"""Builds account statements, past balances and the trial balance.

A customer's statement has one line per payment (customer_statements.py). The operator's statement lists every leg
(periods.py).
"""
