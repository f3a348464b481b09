"""Typed application records, replicated through the log.

A `RecordType` declares a record once: its stored name, its key and its codec. A `Transaction` collects writes for one
log entry. The ledger stores each record as a versioned document and never looks into its body, so nodes of every
release apply records alike, and a new record type needs no change to the ledger.
"""
