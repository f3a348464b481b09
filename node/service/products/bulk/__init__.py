"""Pays many people from one business account, in batches that a second person approves."""
