"""Tracks the person on whose behalf the current task writes, for the audit log.

The role check (auth.py) sets the person once per call, and admission reads it when the call submits something, so no
servicer has to pass it on. It applies only to the task that set it: asyncio copies context variables into new tasks,
and a shared batch must not be attributed to the caller who happened to start it. A task that writes for several callers
names them with `write_for`, and a task that works for one call is wrapped in `for_same_actor`.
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
    """The person behind a call, with the method and the stated reason. The role and name come from the certificate."""

    role: str
    person: str
    method: str
    reason: str = ""


class Share(Struct, frozen=True, gc=False):
    """The part of one submission that an actor requested, as offsets within the submission."""

    actor: Actor
    commands: range = _NOTHING
    payments: range = _NOTHING
    transfers: range = _NOTHING


Authors = Actor | Sequence[Share] | None  # one actor stands for the whole submission
Divide = Callable[[bytes | bytearray], Authors]  # takes the submission's packed payments
# The task's context holds this value, so a strong reference to the task would be a cycle for each call.
_CURRENT: ContextVar[tuple[ref[asyncio.Task[Any]], Actor | Divide] | None] = ContextVar("actor", default=None)


def write_for(who: Actor | Divide | None) -> None:
    """Attribute this task's later submissions to `who`. None means that no person requested them."""
    if who != _current():
        task = asyncio.current_task()
        _CURRENT.set(None if who is None or task is None else (ref(task), who))


def _current() -> Actor | Divide | None:
    found = _CURRENT.get()
    if found is None or (task := found[0]()) is None:
        return None
    # Without the loop argument, `current_task` makes a system call.
    return found[1] if asyncio.current_task(task.get_loop()) is task else None


def current_actor() -> Actor | None:
    """Return the person whose call this task serves, or None."""
    who = _current()
    return who if isinstance(who, Actor) else None


def for_same_actor(work: Awaitable[T]) -> Coroutine[Any, Any, T]:
    """Wrap work for a new task, so that its submissions are attributed to the current call's person."""
    actor = current_actor()

    async def run() -> T:
        write_for(actor)
        return await work

    return run()


def authors_of(payments: bytes | bytearray) -> Authors:
    """Return who requested the submission that the current task is making with these payments."""
    who = _current()
    return who if who is None or isinstance(who, Actor) else who(payments)


def by_transfers(calls: Sequence[tuple[Actor | None, int]]) -> Actor | Divide | None:
    """Return the attribution for a batch that joins several calls, given each call's actor and number of transfers."""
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
    """Return a function that finds who requested each payment of a micro-batch, for the audit log.

    `actors` is keyed by payment ID. A refused payment that is not written to the log is attributed to nobody.
    """

    def divide(payments: bytes | bytearray) -> list[Share]:
        rows = np.frombuffer(payments, PAYMENT)[["id_hi", "id_lo", "first_transfer", "legs"]].tolist()
        return [
            Share(actor, payments=range(at, at + 1), transfers=range(first, first + legs))
            for at, (high, low, first, legs) in enumerate(rows)
            if (actor := actors.get(high << 64 | low)) is not None
        ]

    return divide


def jointly(actors: Iterable[Actor | None]) -> Divide:
    """Return an attribution to all of these actors, for a writer that merges their changes into shared records."""
    shares = [Share(actor) for actor in dict.fromkeys(actors) if actor is not None]
    return lambda _: shares
