"""Defines the columns of each kind of input table, and converts its lines. kibubu_shared.tables reads the files."""
