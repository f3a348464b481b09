"""Keeps reads of many records off the event loop when they may need the archive's files."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import ParamSpec, TypeVar

from node.storage.books.ledger_reader import LedgerReader

P = ParamSpec("P")
T = TypeVar("T")


async def long_read(store: LedgerReader, read: Callable[P, T], *arguments: P.args, **named: P.kwargs) -> T:
    if store.database.archived_position:
        return await asyncio.to_thread(read, *arguments, **named)
    return read(*arguments, **named)
