"""The API edge serves the businesses' HTTP APIs and translates them into calls to the ledger nodes.

It stores nothing.
"""
