"""What an edge remembers of credentials, by a clock that the test moves."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.business.v1.common_pb2 import Credential

from api_edge import limits
from api_edge.callers import Callers
from api_edge.refusals import RefusedError, status_of
from kibubu_client import NotAppliedError, UnknownOutcomeError
from tests.api_edge.scripted import ScriptedClient


class Door:
    def __init__(self, requests_per_s_max: int = 1_000) -> None:
        self.now_s, self.retry_after_s = 100.0, 0
        self.nodes: Any = ScriptedClient(requests_per_s_max)
        self._callers = Callers(self.nodes, lambda: self.now_s)

    async def status(self, secret: str = "right", address: str = "203.0.113.1") -> int:
        try:
            await self._callers.admit(Credential(secret=secret), lambda: address)
        except RefusedError as error:
            self.retry_after_s = error.refusal.retry_after_s
            return status_of(error.refusal)
        return 200


async def test_many_requests_share_one_check_and_a_withdrawn_key_ends_within_seconds() -> None:
    door = Door()
    assert {*await asyncio.gather(*(door.status() for _ in range(50))), await door.status()} == {200}
    assert door.nodes.checks == 1
    door.nodes.keys.clear()
    door.now_s += limits.KEY_STALE_S
    assert await door.status() == 401


async def test_a_check_in_the_background_holds_nobody_up_but_an_old_answer_does_not_count() -> None:
    door = Door()
    await door.status()
    door.nodes.failure = UnknownOutcomeError()
    door.now_s += limits.KEY_FRESH_S
    assert await door.status() == 200
    door.now_s += limits.KEY_STALE_S
    with pytest.raises(NotAppliedError):
        await door.status()


async def test_each_key_has_its_own_rate() -> None:
    door = Door(5)
    assert [await door.status() for _ in range(6)] == [200] * 5 + [429]
    assert (door.retry_after_s, await door.status("other")) == (1, 200)
    door.now_s += 0.2
    assert [await door.status(), await door.status()] == [200, 429]


@pytest.mark.parametrize("address", ["203.0.113.1", "2001:db8::{}"])
async def test_guessing_is_slowed_and_locks_no_known_caller_out(address: str) -> None:
    door, most = Door(), limits.GUESSES_PER_MINUTE_MAX
    await door.status()
    assert [await door.status(f"guess {n}", address.format(n)) for n in range(most + 1)] == [401] * most + [429]
    assert await door.status("other", address.format(1)) == 429  # a right guess looks like a wrong one
    assert door.nodes.checks == 1 + most
    assert [await door.status("right", address.format(1)), await door.status("guess", "203.0.113.2")] == [200, 401]
    door.now_s += 60 / most
    assert await door.status("other", address.format(1)) == 200


async def test_guesses_at_the_same_moment_are_paid_for_afterwards() -> None:
    door = Door()
    await asyncio.gather(*(door.status(f"guess {n}") for n in range(3 * limits.GUESSES_PER_MINUTE_MAX)))
    assert await door.status("one more") == 429
    assert door.retry_after_s >= 120


async def test_a_program_with_an_old_secret_is_not_guessing() -> None:
    door = Door()
    for _ in range(10 * limits.GUESSES_PER_MINUTE_MAX):
        door.now_s += limits.KEY_FRESH_S / 2
        assert await door.status("old") == 401
    assert await door.status() == 200


@pytest.mark.parametrize(("most", "checks"), [(2, 2), (1, 3)])
async def test_only_so_many_are_remembered(monkeypatch: pytest.MonkeyPatch, most: int, checks: int) -> None:
    monkeypatch.setattr(limits, "CREDENTIALS_MAX", most)
    door = Door()
    assert [await door.status(secret) for secret in ("right", "other", "right")] == [200] * 3
    assert door.nodes.checks == checks
