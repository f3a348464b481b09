"""Tracks the person for whom the current task writes.

The role check names the person once for each call (`calls/auth.py`), and admission reads the name when the call submits
something. No servicer passes it on. The name holds only for the task that set it: asyncio copies context variables into
new tasks, and a shared round must not be attributed to the caller who happened to start it. A task that writes for
several callers names them with `write_for`, and a task that works for one call is wrapped in `for_same_actor`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any, TypeVar
from weakref import ref

import numpy as np
from msgspec import Struct

from node.ledger.records import PAYMENT

T = TypeVar("T")
_NOTHING = range(0)


class Actor(Struct, frozen=True, gc=False, cache_hash=True):
    """A person's call. The role and the name come from the certificate."""

    role: str
    person: str
    method: str
    reason: str = ""


class Share(Struct, frozen=True, gc=False):
    """The part of one submission that an actor asked for, as offsets within the submission."""

    actor: Actor
    commands: range = _NOTHING
    payments: range = _NOTHING
    transfers: range = _NOTHING


Authors = Actor | Sequence[Share] | None  # one actor stands for the whole submission
Divide = Callable[[bytes | bytearray], Authors]  # takes the submission's packed payments
# The task's context holds this value, so a strong reference to the task would be a cycle for each call.
_CURRENT: ContextVar[tuple[ref[asyncio.Task[Any]], Actor | Divide] | None] = ContextVar("actor", default=None)


def write_for(who: Actor | Divide | None) -> None:
    """Attributes what this task submits from now on. None means that no person asked for it."""
    if who != _current():
        task = asyncio.current_task()
        _CURRENT.set(None if who is None or task is None else (ref(task), who))


def _current() -> Actor | Divide | None:
    found = _CURRENT.get()
    if found is None or (task := found[0]()) is None:
        return None
    return found[1] if asyncio.current_task(task.get_loop()) is task else None  # without a loop it makes a system call


def current_actor() -> Actor | None:
    """The person whose call this task serves, if it serves one."""
    who = _current()
    return who if isinstance(who, Actor) else None


def for_same_actor(work: Awaitable[T]) -> Coroutine[Any, Any, T]:
    """Wraps work that the current call hands to a task of its own."""
    actor = current_actor()

    async def run() -> T:
        write_for(actor)
        return await work

    return run()


def authors_of(payments: bytes | bytearray) -> Authors:
    """Returns who asked for the submission, with these payments, that the current task makes."""
    who = _current()
    return who if who is None or isinstance(who, Actor) else who(payments)


def by_transfers(calls: Sequence[tuple[Actor | None, int]]) -> Actor | Divide | None:
    """For a round that joins the transfers of several calls, given each call's actor and number of transfers."""
    actors = [actor for actor, _ in calls]
    if actors.count(actors[0]) == len(actors):
        return actors[0]
    shares, first = list[Share](), 0
    for actor, count in calls:
        if actor is not None:
            shares.append(Share(actor, transfers=range(first, first + count)))
        first += count
    return lambda _: shares


def by_payment_id(actors: Mapping[int, Actor]) -> Divide:
    """For a round of payments. A payment that is refused before it is logged has no share."""

    def divide(payments: bytes | bytearray) -> list[Share]:
        rows = np.frombuffer(payments, PAYMENT)[["id_hi", "id_lo", "first_transfer", "legs"]].tolist()
        return [
            Share(actor, payments=range(at, at + 1), transfers=range(first, first + legs))
            for at, (high, low, first, legs) in enumerate(rows)
            if (actor := actors.get(high << 64 | low)) is not None
        ]

    return divide


def jointly(actors: Iterable[Actor | None]) -> Divide:
    """For a writer that merges the changes of its callers into shared documents."""
    shares = [Share(actor) for actor in dict.fromkeys(actors) if actor is not None]
    return lambda _: shares
