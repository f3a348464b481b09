"""A business's view of its own tills and paybills."""
