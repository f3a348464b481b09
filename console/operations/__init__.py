"""Nodes and gateways, bulk payments, keys and outlets."""
