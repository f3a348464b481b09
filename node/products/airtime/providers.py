"""Defines the airtime providers.

With `instant`, the operator sells airtime itself, and a purchase is complete once the money has moved. With any other
provider, the money is reserved while the provider is called, as often as needed, with the payment's ID.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from enum import IntEnum
from typing import Protocol


class TopUp(IntEnum):
    DONE = 1
    REFUSED = 2
    UNKNOWN = 3  # no clear response; retry with the same ID


@dataclass(frozen=True, slots=True)
class Purchase:
    payment_id: bytes  # 16 bytes; the provider's idempotency key
    msisdn: str
    amount_minor: int
    currency: str


class AirtimeProvider(Protocol):
    async def top_up(self, purchase: Purchase) -> TopUp:
        """Top up the phone. Repeated calls with one payment ID must top up once. An exception counts as UNKNOWN."""
        ...


class SimulatedProvider:
    """A fake airtime provider for development.

    It refuses numbers that end in 8. It tops up numbers that end in 9, but returns UNKNOWN for the first two attempts.
    It tops up all other numbers at once.
    """

    def __init__(self) -> None:
        self.topped_up: dict[bytes, int] = {}  # payment id -> minor units
        self._attempts: dict[bytes, int] = {}

    async def top_up(self, purchase: Purchase) -> TopUp:
        await asyncio.sleep(0)
        if purchase.msisdn.endswith("8"):
            return TopUp.REFUSED
        self.topped_up.setdefault(purchase.payment_id, purchase.amount_minor)
        attempts = self._attempts[purchase.payment_id] = self._attempts.get(purchase.payment_id, 0) + 1
        return TopUp.UNKNOWN if purchase.msisdn.endswith("9") and attempts <= 2 else TopUp.DONE


PROVIDERS: dict[str, type[SimulatedProvider] | None] = {"instant": None, "simulated": SimulatedProvider}
"""The providers, by their name in the setting `airtime.provider`."""
