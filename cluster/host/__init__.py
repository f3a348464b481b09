"""Implements `kibubu host`, which turns one plan file into a cluster on the operator's own machines."""
