"""Submits, previews and pays batches of bulk payments."""
