"""The payment core. docs/internals/payment-path.md describes it, and processor.py is the place to start reading."""
