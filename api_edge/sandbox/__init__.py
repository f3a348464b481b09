"""Simulates customers' phones for development. They answer requests through the same calls that a USSD edge makes."""
