"""This package holds sanctions screening, transaction monitoring, cases and regulatory reports."""
