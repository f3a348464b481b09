"""Implements the operations behind the `kibubu` commands, apart from their options and help."""
