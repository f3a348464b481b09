"""This package stores a node's data on disk: the Raft journal, the ledger, the archive, snapshots and backups."""
