"""Background work that needs both the ledger store and the archive: moving entries, and checking files."""
