"""This package manages the console's users, their credentials, their login sessions and the audit log."""
