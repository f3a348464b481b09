"""Customer protection: the setting, and what staff and monitoring see of it."""
