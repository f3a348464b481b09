"""This module declares the tables of customer care and fraud cases."""
