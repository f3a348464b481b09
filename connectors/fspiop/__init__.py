"""Mojaloop's FSPIOP 1.1, for the adapter and for the simulated wallet providers."""
