"""Marks for the long tests that take turns in CI, which has no time for all of them.

They test a test tool or a benchmark, or they repeat a test with another variant. Without `TESTS_TURN`, all of them run.
"""

import os

import pytest

TURNS = 4


def on_turn(number, of=TURNS):
    """Return a mark that runs a test on one turn of every `of`. Tests that share a fixture need the same number."""
    turn = os.environ.get("TESTS_TURN")
    waits = bool(turn) and int(turn) % of != number % of
    return pytest.mark.skipif(waits, reason=f"runs on another turn than TESTS_TURN={turn}")


def in_turns(variants):
    """Return the variants as parameters, of which at least one runs on every turn."""
    rows = [one if isinstance(one, tuple) else (one,) for one in variants]
    return [pytest.param(*row, marks=on_turn(number, min(len(rows), TURNS))) for number, row in enumerate(rows)]
