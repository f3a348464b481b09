"""Implements the GSMA resources. Each module has the handlers, orders and JSON of related resources."""
