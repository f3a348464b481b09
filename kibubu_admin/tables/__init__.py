"""What each kind of table holds: its columns, and what its lines become. kibubu_tables reads the files."""
