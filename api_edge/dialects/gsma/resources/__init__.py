"""Implements the GSMA resources. Each module has one resource's handlers, orders and JSON representation."""
