"""Registers customers, and lets them set or reset their PIN."""
