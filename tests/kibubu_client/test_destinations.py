"""Look-ups at a partner that hangs leave room on the connection for other calls."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from kibubu.payments.v1.payments_pb2 import Payment
from kibubu.rails.v1.rails_pb2 import QuoteOutgoingPaymentResponse

from kibubu_client import NotAppliedError
from kibubu_client.destinations import LOOKUPS_MAX, LOOKUPS_OF_INSTITUTION_MAX, DestinationCalls


class Hanging(DestinationCalls):
    def __init__(self) -> None:
        self._leader, self._deadline_s, self.gate = self, 1.0, asyncio.Event()  # type: ignore[assignment]

    async def call(self, *_: Any, **__: Any) -> QuoteOutgoingPaymentResponse:
        await self.gate.wait()
        return QuoteOutgoingPaymentResponse(quote={"status_name": "ok"})


@pytest.mark.parametrize(
    "banks", [["a"] * LOOKUPS_OF_INSTITUTION_MAX, [str(number) for number in range(LOOKUPS_MAX)]], ids=["one", "all"]
)
async def test_one_look_up_too_many_is_refused_until_there_is_room(banks: list[str]) -> None:
    client = Hanging()
    waiting = asyncio.gather(*(client.quote_outgoing(Payment(institution=bank)) for bank in banks))
    await asyncio.sleep(0)
    with pytest.raises(NotAppliedError, match="too many look-ups"):
        await client.quote_outgoing(Payment(institution="a"))
    client.gate.set()
    assert {quote.status_name for quote in await waiting} == {"ok"}
    assert (await client.quote_outgoing(Payment(institution="a"))).status_name == "ok"
