"""Which node is next, after what pause, and when a call gives up."""

from __future__ import annotations

import pytest
from grpc import StatusCode

from kibubu_client.attempts import (
    ATTEMPT_S_MAX,
    ATTEMPT_S_MIN,
    PAUSE_S_MAX,
    PAUSE_S_MIN,
    Attempts,
    Ending,
    Failure,
    Route,
)

NODES = ("a", "b", "c")


def follower(names: str = "") -> Failure:
    return Failure(StatusCode.UNAVAILABLE, not_applied=True, leader=names)


def way(route: Route, *failures: Failure) -> list[tuple[float, str]]:
    attempts = Attempts(route, 10)
    return [(attempts.move_on(route.address, failure), route.address) for failure in failures]


def test_nodes_are_tried_in_turn_with_growing_pauses() -> None:
    expected = [(0.02, "b"), (0.04, "c"), (0.08, "a"), (0.16, "b"), (PAUSE_S_MAX, "c"), (PAUSE_S_MAX, "a")]
    assert way(Route(NODES), *[follower()] * 6) == expected


def test_two_nodes_that_name_each_other_make_no_busy_loop() -> None:
    assert way(Route(NODES), follower("c"), follower("a"), follower("c")) == [(0, "c"), (PAUSE_S_MIN, "a"), (0, "c")]


def test_a_full_leader_stays_the_target() -> None:
    assert way(Route(NODES), Failure(StatusCode.RESOURCE_EXHAUSTED, not_applied=True)) == [(PAUSE_S_MIN, "a")]


def test_an_unlisted_leader_is_followed_only_where_that_is_wanted() -> None:
    assert way(Route(NODES), follower("d")) == [(PAUSE_S_MIN, "b")]
    assert way(Route(NODES, follows_unlisted=True), follower("d"), follower()) == [(0, "d"), (PAUSE_S_MIN, "a")]


def test_an_attempt_has_the_time_that_is_left_up_to_its_maximum() -> None:
    left_s = (1, ATTEMPT_S_MAX, ATTEMPT_S_MAX + 1)
    assert [Attempts(Route(NODES), one).timeout_s(0) for one in left_s] == [1, ATTEMPT_S_MAX, ATTEMPT_S_MAX]


@pytest.mark.parametrize(("more_s", "ending"), [(0, Ending.DEADLINE), (0.001, None)])
def test_no_attempt_begins_with_too_little_time(more_s: float, ending: Ending | None) -> None:
    assert Attempts(Route(NODES), PAUSE_S_MIN + ATTEMPT_S_MIN + more_s).failed(follower(), 0) is ending


def test_an_unknown_outcome_outlasts_later_refusals() -> None:
    attempts, denied = Attempts(Route(NODES), 10), Failure(StatusCode.PERMISSION_DENIED, not_applied=True)
    assert (attempts.failed(denied, 0, retries_denied=True), attempts.maybe_happened) == (None, False)
    assert attempts.failed(Failure(StatusCode.DEADLINE_EXCEEDED), 0) is None
    assert (attempts.failed(denied, 0), attempts.maybe_happened) == (Ending.DENIED, True)
