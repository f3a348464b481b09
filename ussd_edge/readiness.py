"""This module implements the USSD edge's probes of the ledger and of the session store."""

from __future__ import annotations

import asyncio
import hashlib

import grpc
from prometheus_client import CollectorRegistry, Gauge

from kibubu_client import Client, InvalidRequestError, KibubuError
from kibubu_shared.process.readiness import NO_LEADER
from ussd_edge.store import SessionStore, StoreDownError

_NOBODYS_PAYMENT = hashlib.sha256(b"kibubu edge: is there a leader").digest()[:16]
STORE_PROBE_S = 5


async def probe(client: Client) -> str:
    """Return why the edge is not ready, or "". It makes a linearizable read of a payment that does not exist, which
    only a leader with a majority can answer.
    """
    try:
        await client.lookup_payment(_NOBODYS_PAYMENT)
    except InvalidRequestError as error:
        return f"the nodes refuse this edge: {error}"
    except KibubuError as error:
        is_refused = getattr(error.__cause__, "code", lambda: None)() is grpc.StatusCode.PERMISSION_DENIED
        return f"the nodes refuse this edge: {error}" if is_refused else NO_LEADER
    return ""


async def watch_store(store: SessionStore, registry: CollectorRegistry) -> None:
    """Write to the store until cancelled, so that its failure shows in the metrics before a customer dials."""
    is_down = Gauge("kibubu_ussd_store_down_info", "1 if the edge cannot write to its session store", registry=registry)
    try:
        while True:
            try:
                async with asyncio.timeout(STORE_PROBE_S):
                    await store.put_session("kibubu:ussd:probe", "1", STORE_PROBE_S)
                is_down.set(0)
            except (StoreDownError, TimeoutError):
                is_down.set(1)
            await asyncio.sleep(STORE_PROBE_S)
    finally:
        await store.close()
