"""This module declares the tables that remember how each bank account's files are read."""
