"""The node's own background jobs. Products declare theirs."""
