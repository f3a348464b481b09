"""Sanctions screening: reading lists, matching names, and freezing accounts after a confirmed match."""
