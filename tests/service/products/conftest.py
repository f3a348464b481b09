"""Fixtures for the tests of all products."""

from tests.service.operations.conftest import shop  # noqa: F401 (a fixture)
