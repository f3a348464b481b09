"""Implements the `kibubu fraud` commands that act on a running cluster: models, thresholds and reviews."""
