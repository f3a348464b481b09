"""This package declares the tables of the console's records, with one module for each area.

A change to a table needs a revision in `console/database/migrations/versions`.
"""

from console.database.tables import access, bank, care, compliance
from console.database.tables.base import metadata

__all__ = ["access", "bank", "care", "compliance", "metadata"]
