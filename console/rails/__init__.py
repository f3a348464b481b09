"""Serves the pages about payments through outside partners."""
