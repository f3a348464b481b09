"""This package looks for patterns of money laundering in the change feed, and raises alerts for compliance officers."""
