"""This package is the ledger's deterministic state machine: record formats, statuses and compiled rules."""
