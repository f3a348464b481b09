"""What the tests of limits share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import grpc
import pytest


def text_of(size: int) -> str:
    """So many bytes and fewer letters: a limit that counted letters would let one byte more pass."""
    return "é" * (size // 2) + "x" * (size % 2)


async def at_most(maximum: int, call: Callable[[int], Awaitable[Any]]) -> Any:
    """The response to a call of this size, after a call of one more was refused with a message that names it."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call(maximum + 1)
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert f" {maximum}" in str(caught.value.details())
    return await call(maximum)
