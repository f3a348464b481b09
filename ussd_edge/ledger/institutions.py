"""This module caches the billers, banks and other providers that can be paid, so that no session asks for them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable

from kibubu.rails.v1 import rails_pb2

from kibubu_client import Client, KibubuError
from kibubu_client.errors import OlderReleaseError
from ussd_edge.limits import INSTITUTIONS_REFRESH_S, INSTITUTIONS_RETRY_S
from ussd_edge.menu.answers import Answer, Institution, Rails


class InstitutionCache:
    """Holds the last list that the ledger returned. Until there is one, only airtime is offered, as by older nodes."""

    def __init__(self, client: Client, currency: str) -> None:
        self._client, self._currency = client, currency
        self.answer = Answer("ok")
        self.was_asked = asyncio.Event()  # the first call has ended, with or without a list
        self._refreshing: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._refreshing = asyncio.get_running_loop().create_task(self._refresh_for_ever())

    async def close(self) -> None:
        if self._refreshing is not None:
            self._refreshing.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self._refreshing

    async def _refresh_for_ever(self) -> None:
        while True:
            await asyncio.sleep(INSTITUTIONS_REFRESH_S if await self.refresh() else INSTITUTIONS_RETRY_S)

    async def refresh(self) -> bool:
        """Ask for the list, and return whether the ledger answered."""
        try:
            found = await self._client.institutions(self._currency)
            listed = await self._client.list_products(self._currency)
        except OlderReleaseError:
            self.answer = Answer("ok")
        except KibubuError:
            return False
        else:
            lists = _listed(found.billers), _listed(found.wallets), _listed(found.banks)
            rails = Rails(found.has_airtime, *lists, frozenset(listed.products), frozenset(listed.closed))
            self.answer = Answer("ok", rails=rails)
        finally:
            self.was_asked.set()
        return True


def _listed(found: Iterable[rails_pb2.Institution]) -> tuple[Institution, ...]:
    return tuple(Institution(one.institution, one.name, tuple(one.prefixes)) for one in found)
