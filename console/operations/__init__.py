"""This package contains the operations pages: nodes and gateways, bulk payments, API keys and outlets."""
