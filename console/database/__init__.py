"""This package is the console's data layer: SQLAlchemy Core and Alembic, on SQLite or PostgreSQL."""
