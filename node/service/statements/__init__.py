"""Builds account statements, past balances and the trial balance.

A customer's statement has one line per payment (pages.py). The operator's statement lists every leg (periods.py).
"""
