"""The API keys of businesses: their records, the checking of credentials, and the validation of changes."""
