"""This package contains a business's pages for its own tills and paybills."""
