"""The health of nodes, and starting and restarting their processes."""
