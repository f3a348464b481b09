"""The leader's work on partner payments: sending, crediting and monitoring."""
