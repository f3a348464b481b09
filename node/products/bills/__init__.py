"""Lets a paybill present bills to its customers, and records which payments settle them."""
