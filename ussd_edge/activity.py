"""This module tracks which sessions are active, for gateways that query a session's status by its ID alone."""

from __future__ import annotations

import asyncio
import contextlib

from ussd_edge.gateways.interface import Gateway, Step
from ussd_edge.limits import ACTIVITY_DEADLINE_S, SESSION_S_MAX
from ussd_edge.sessions import store_key
from ussd_edge.store import SessionStore, StoreDownError


async def note_activity(store: SessionStore, gateway: Gateway, step: Step, *, ends: bool) -> None:
    key = _key(gateway, step)
    with contextlib.suppress(StoreDownError, TimeoutError):
        async with asyncio.timeout(ACTIVITY_DEADLINE_S):
            await (store.drop(key) if ends else store.put(key, "1", SESSION_S_MAX))


async def is_active(store: SessionStore, gateway: Gateway, step: Step) -> bool:
    """Return whether the session is active.

    If the store does not answer, return True, or the gateway would end a session that survives the store's failover.
    """
    with contextlib.suppress(StoreDownError, TimeoutError):
        async with asyncio.timeout(ACTIVITY_DEADLINE_S):
            return await store.get(_key(gateway, step)) is not None
    return True


def _key(gateway: Gateway, step: Step) -> str:
    return store_key("active", gateway.name, step.session_id)
