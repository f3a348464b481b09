"""The one reader of the tables that people bring, as CSV or .xlsx. `table.read_table` is where to begin."""
