"""Defines the errors for invalid training data."""

from __future__ import annotations


class DataError(ValueError):
    """The data breaks a rule; the message names the line, the column and the rule. Nothing was written."""


class LeakError(DataError):
    """A single feature identifies fraud, so a model trained on this data would be worthless."""
