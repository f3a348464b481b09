"""The audit log: who changed the ledger, by which method and why."""
