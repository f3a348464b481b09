"""This package maintains the console's search index.

It is derived from the change feed, and can be rebuilt at any time.
"""
