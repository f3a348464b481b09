"""This package is the ledger store, which keeps the ledger's state and history in LMDB."""
