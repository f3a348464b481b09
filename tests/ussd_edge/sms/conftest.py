"""What the gateways dial in these tests."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Iterator

import pytest

from tests.ussd_edge.sms.smsc import Smsc


@pytest.fixture
async def smsc(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Smsc]:
    monkeypatch.setattr("ussd_edge.smpp.link.PAUSE_S_MIN", 0.001)
    made = Smsc()
    async with await made.start():
        yield made


@pytest.fixture
def deaf_port() -> Iterator[int]:
    """Held but not listened on: a connection is refused, and no other program can take the port meanwhile."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]
