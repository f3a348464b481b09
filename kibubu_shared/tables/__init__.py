"""This package reads the tables that users upload, as CSV, .xlsx or .xls. Start at `table.read_table`."""
