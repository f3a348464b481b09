"""Statements and trial balances: reading them from the ledger, and writing them as files."""
