"""Overdrafts: a lender pays the shortfall of a payment, and incoming money repays the debt."""
