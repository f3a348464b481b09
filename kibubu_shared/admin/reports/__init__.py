"""Reads statements and trial balances from the ledger, and writes them to files."""
