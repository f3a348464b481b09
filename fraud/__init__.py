"""Fraud detection: the scoring sidecar, and the tools that simulate data, train models and evaluate them."""

from kibubu_shared.process.tuning import prepare_if_run_as_program

prepare_if_run_as_program()
