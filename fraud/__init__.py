"""Fraud detection: the scoring sidecar, and the tools that simulate data, train models and evaluate them."""
