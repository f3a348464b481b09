"""The ledger node: a double-entry ledger, replicated with Raft and served over gRPC."""
