"""This package contains the pages for logging in and for managing one's own password and passkeys."""
