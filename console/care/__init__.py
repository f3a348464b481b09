"""This package contains the customer care pages: search, accounts and payments."""
