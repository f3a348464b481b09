"""Backups by timer: kept in a repository of restic, and each checked by restoring it."""
