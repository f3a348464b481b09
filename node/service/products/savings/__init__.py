"""Savings: money that a partner bank holds for customers, with daily interest and optional locks."""
