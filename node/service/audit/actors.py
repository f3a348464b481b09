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


Divide = Callable[[bytes | bytearray], Sequence[Share]]  # takes the submission's packed payments
_CURRENT: ContextVar[tuple[asyncio.Task[Any] | None, Actor | Divide] | None] = ContextVar("actor", default=None)


def write_for(who: Actor | Divide | None) -> None:
    """Attributes what this task submits from now on. None means that no person asked for it."""
    _CURRENT.set(None if who is None else (asyncio.current_task(), who))


def _current() -> Actor | Divide | None:
    found = _CURRENT.get()
    return found[1] if found is not None and found[0] is asyncio.current_task() else None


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


def shares_of(commands: int, payments: bytes | bytearray, transfers: int) -> Sequence[Share]:
    """Returns who asked for a submission that the current task makes."""
    who = _current()
    if isinstance(who, Actor):
        return (Share(who, range(commands), range(len(payments) // PAYMENT.itemsize), range(transfers)),)
    return () if who is None else who(payments)


def by_transfers(calls: Iterable[tuple[Actor | None, int]]) -> Divide:
    """For a round that joins the transfers of several calls, given each call's actor and number of transfers."""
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
