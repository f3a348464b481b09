"""Maker-checker: one person (the maker) requests a change, and another person (the checker) approves or rejects it."""
