"""The change feed: a resumable stream of the ledger's payments, transfers and account changes."""
