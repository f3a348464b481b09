"""This package compares the statement of a partner with the ledger."""
