"""This package holds the code that all Kibubu processes share: configuration, logging, metrics and shutdown."""
