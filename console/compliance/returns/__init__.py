"""This package builds the monthly return and the list of unclaimed balances. It never reads cases or reports."""
