"""Implements the `kibubu` command, which sets up, operates, benchmarks and tests clusters."""
