"""Figures that the console collects in the background: rates, queue lengths and model calibration."""
