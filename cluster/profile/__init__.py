"""The operator profile: one file with the brand, country, menu, limits and prices of a service."""
