"""This module implements the USSD edge's readiness probe."""

from __future__ import annotations

import hashlib

import grpc

from kibubu_client import Client, InvalidRequestError, KibubuError
from kibubu_process.readiness import NO_LEADER

_NOBODYS_PAYMENT = hashlib.sha256(b"kibubu edge: is there a leader").digest()[:16]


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
