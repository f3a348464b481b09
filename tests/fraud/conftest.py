"""A simulated history, made once for all tests that read it."""

from __future__ import annotations

import pytest

from fraud.simulate import SimulatedHistory, simulate


@pytest.fixture(scope="session")
def history() -> SimulatedHistory:
    return simulate(2_500, 30, 3)
