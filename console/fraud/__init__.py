"""Payments that the fraud check has held."""
