"""One adapter for each provider. To add one, write its module and name its table in connectors/config.py."""
