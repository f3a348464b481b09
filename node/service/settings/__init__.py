"""Dated configuration that is stored in the ledger, with its validators."""
