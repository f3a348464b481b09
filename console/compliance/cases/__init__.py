"""This package holds compliance cases: their alerts, notes and decisions, and the compliance officer's pages."""
