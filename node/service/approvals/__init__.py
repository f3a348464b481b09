"""Maker-checker approval."""
