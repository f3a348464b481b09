"""Savings: money that a partner bank holds for customers, with interest and optional locks."""
