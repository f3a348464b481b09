"""Submitting, previewing and paying batches of bulk payments."""
