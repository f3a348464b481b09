"""The soak scenario: every kind of traffic at once, with backups, verification and random kills."""
