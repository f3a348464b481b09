"""Pays outside partners through the connectors, while the payer's money stays reserved."""
