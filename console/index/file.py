"""This module keeps the former names of the search index importable."""

from console.index.search_index import SearchIndex as IndexFile
from console.index.tables import place_of, position_and_offset

__all__ = ["IndexFile", "place_of", "position_and_offset"]
