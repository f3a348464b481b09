"""This package holds the pure rules of payments: kinds, tariffs, limits, PINs and receipts."""
