"""Checks the health of nodes, and starts and restarts their processes."""
