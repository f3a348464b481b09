"""This package contains the fraud analysts' pages for held payments."""
