"""This package implements the SMS gateways, one module for each."""
