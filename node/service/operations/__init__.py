"""The life cycle of the operations that businesses submit through the HTTP APIs."""
