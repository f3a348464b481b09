"""A simulated history, made once for all tests that read it."""

from __future__ import annotations

import pytest

from fraud.simulate import History, simulate


@pytest.fixture(scope="session")
def history() -> History:
    return simulate(2_500, 30, 3)
