"""The people who work at the console: what each role may do, and what they may do alone."""
