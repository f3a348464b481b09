"""Creates a cluster's configuration files, keys, first accounts and demo data."""
