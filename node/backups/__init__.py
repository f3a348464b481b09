"""This package makes scheduled backups in a restic repository, and verifies each backup by restoring it."""
