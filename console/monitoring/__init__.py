"""This package collects figures in the background: rates, queue lengths and model calibration."""
