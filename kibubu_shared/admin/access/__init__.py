"""Manages the certificate authority, the certificates and the users of the console."""
