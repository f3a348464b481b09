"""Builds training data from an operator's ledger: replays the log with the nodes' feature code, and joins the
labels.
"""
