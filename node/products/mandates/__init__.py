"""Keeps the consents that a customer gives a business in advance: mandates, account links and one-time codes."""
