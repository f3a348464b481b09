"""Pays many people from one business account, in batches that need maker-checker approval."""
