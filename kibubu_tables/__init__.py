"""This package reads the tables that users upload, as CSV or .xlsx. Start at `table.read_table`."""
