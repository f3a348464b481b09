"""Produces the customer's statement, with one line per payment, for a terminal, a spreadsheet or a PDF."""
