"""Defines every fault that a chaos run can inject.

Each fault declares what it needs from the machine. scenarios.py checks that, and a fault that cannot run is skipped
with the reason.
"""
