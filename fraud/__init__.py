"""Fraud detection: the scoring sidecar, and the tools that simulate data, train models and evaluate them."""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()


class DataError(ValueError):
    """Training data breaks a rule; the message names the line, the column and the rule. Nothing was written."""


class LeakError(DataError):
    """A single feature identifies fraud, so a model trained on this data would be worthless."""
