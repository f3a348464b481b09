"""Provides the helpers that benchmarks and chaos runs share. No operator command imports this package."""
