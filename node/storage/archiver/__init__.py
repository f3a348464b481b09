"""This package moves old entries from the ledger store into the archive, and scrubs the archive's files."""
