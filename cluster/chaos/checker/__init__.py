"""Checks a history: that every answer to a client was true, and that every node's log is correct.

It has its own simple model of the ledger's rules and imports nothing from the platform, so it cannot share a bug with
the node. It is pure: it takes arrays and returns problems.
"""
