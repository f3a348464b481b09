"""Extracts the credential from a request's headers. The nodes decide whether it is valid."""

from __future__ import annotations

import base64
from functools import lru_cache
from typing import Protocol

from kibubu.business.v1.common_pb2 import Credential

from api_edge.limits import AUTHORIZATIONS_REMEMBERED_MAX, CREDENTIAL_CHARACTERS_MAX


class Headers(Protocol):
    def header(self, name: str) -> str: ...


def standard_credential(request: Headers) -> Credential | None:
    """Return the request's credential, or None.

    It is a Bearer token, Basic authentication with the key's ID and secret, or, without an Authorization header, the
    secret alone in X-API-Key.
    """
    authorization = request.header("authorization")
    if not authorization:
        return secret_credential(request.header("x-api-key"))
    return _of_authorization(authorization) if len(authorization) <= CREDENTIAL_CHARACTERS_MAX else None


@lru_cache(AUTHORIZATIONS_REMEMBERED_MAX)
def _of_authorization(authorization: str) -> Credential | None:
    """Parse an Authorization header.

    The result is cached and shared between requests, so callers must not modify it.
    """
    scheme, _, value = authorization.partition(" ")
    scheme, value = scheme.lower(), value.strip()
    if scheme == "bearer" and value:
        return Credential(token=value)
    return _basic(value) if scheme == "basic" else None


def secret_credential(secret: str, key_id: str = "") -> Credential | None:
    is_possible = secret and len(secret) + len(key_id) <= CREDENTIAL_CHARACTERS_MAX
    return Credential(key_id=key_id, secret=secret) if is_possible else None


def _basic(value: str) -> Credential | None:
    try:
        key_id, _, secret = base64.b64decode(value + "==").decode().partition(":")
    except ValueError:
        return None
    return secret_credential(secret, key_id)
