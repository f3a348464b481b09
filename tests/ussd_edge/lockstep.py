"""Runs coroutines as the USSD edge runs its requests."""

import asyncio

from ussd_edge.lockstep import Lockstep, LockstepTask


def in_lockstep(*coroutines):
    """Return a future of the coroutines' results or exceptions."""
    lockstep, results = Lockstep(), [asyncio.Future() for _ in coroutines]
    for coroutine, result in zip(coroutines, results, strict=True):
        LockstepTask(lockstep, result.set_result).start(coroutine)
    return asyncio.gather(*results)
