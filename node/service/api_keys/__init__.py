"""The API keys of businesses: what is kept of them, what a credential proves, and how operators change them."""
