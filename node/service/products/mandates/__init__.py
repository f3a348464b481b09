"""Mandates, links and codes: what the holder of an account has allowed a business with the PIN."""
