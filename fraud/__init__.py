"""Fraud detection: the scoring sidecar, and the tools that simulate data, train models and evaluate them."""

from kibubu_shared.process.extras import advise_if_run_as_program

advise_if_run_as_program()
