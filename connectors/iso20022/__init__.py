"""Reads and writes the ISO 20022 messages of the bank rail. Nothing here does any I/O."""
