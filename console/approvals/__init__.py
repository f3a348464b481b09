"""This package contains the maker-checker pages."""
