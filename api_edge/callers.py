"""Extracts a request's credential, authenticates the caller, and limits request rates and wrong credentials.

The nodes decide whether a credential is valid. The rate is limited by key, and wrong credentials by address.

The nodes' verdict on a credential is cached for a few seconds. The nodes check the credential again on every call, so a
stale cache entry cannot move money.
"""

from __future__ import annotations

import asyncio
import base64
import ipaddress
import time
from collections import OrderedDict
from collections.abc import Callable
from functools import lru_cache
from typing import Protocol

from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import CheckCredentialResponse, Key

from api_edge import limits
from api_edge.refusals import rate_limited, unauthenticated
from kibubu_client import Client, NotAppliedError, UnknownOutcomeError
from kibubu_shared.process.rates import RateLimit


class Callers:
    """A cache of checked credentials, with the rate limits that apply to them.

    Methods take the client's address as a function, because most requests never need it. They raise RefusedError or
    NotAppliedError.
    """

    def __init__(self, client: Client, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._client, self._clock_s = client, clock_s
        # Valid and invalid credentials are cached separately, so that guesses cannot evict a business's entry.
        self._valid: OrderedDict[bytes, tuple[Key, float]] = OrderedDict()  # with the time of the check
        self._invalid: OrderedDict[bytes, float] = OrderedDict()
        self._checks: dict[bytes, asyncio.Task[CheckCredentialResponse]] = {}
        self._rates: dict[int, RateLimit] = {}  # keyed by the allowed requests per second
        self._guesses = RateLimit(limits.GUESSES_PER_MINUTE_MAX, 60.0, keys_max=limits.ADDRESSES_MAX)

    async def admit(self, credential: Credential, address: Callable[[], str]) -> Key:
        """Return the API key that the credential belongs to, and count this request against the key's rate limit."""
        encoded, now_s = credential.SerializeToString(), self._clock_s()
        key, check_time_s = self._valid.get(encoded, (None, 0.0))
        if key is None or now_s - check_time_s >= limits.KEY_STALE_S:
            if key is None:
                self._throttle_guesses(encoded, address(), now_s)
            key = _authenticated(await asyncio.shield(self._shared_check(encoded, credential, address))).key
            now_s = self._clock_s()
        elif now_s - check_time_s >= limits.KEY_FRESH_S:
            self._shared_check(encoded, credential, address)
        self._count(key, now_s)
        return key

    async def token(self, credential: Credential, address: Callable[[], str]) -> CheckCredentialResponse:
        if credential.token:
            raise unauthenticated("must contain the key's ID and secret: a token cannot be exchanged for another token")
        await self.admit(credential, address)
        now_s = self._clock_s()
        grant = _authenticated(await self._ask(credential, issue_token=True))
        _remember(self._valid, Credential(token=grant.token).SerializeToString(), (grant.key, now_s))
        return grant

    async def close(self) -> None:
        for check in self._checks.values():
            check.cancel()
        await asyncio.gather(*self._checks.values(), return_exceptions=True)

    def _count(self, key: Key, now_s: float) -> None:
        per_s = key.requests_per_s_max
        rate = self._rates.get(per_s)
        if rate is None:
            rate = self._rates[per_s] = RateLimit(per_s, 1.0, keys_max=limits.CREDENTIALS_MAX)
        if not rate.allows(key.key_id, now_s):
            raise rate_limited(f"This key may make {per_s} requests a second.", rate.wait_s(key.key_id, now_s))

    def _throttle_guesses(self, encoded: bytes, address: str, now_s: float) -> None:
        """Refuse a credential that was just found invalid, or an address that has tried too many.

        Repeating the same invalid credential does not count as a guess: it is usually a program with an old secret or
        an expired token.
        """
        if encoded in self._invalid and now_s - self._invalid[encoded] < limits.KEY_FRESH_S:
            raise unauthenticated()
        if wait_s := self._guesses.wait_s(_network_of(address), now_s):
            raise rate_limited("Too many wrong credentials came from this address.", wait_s)

    def _shared_check(
        self, encoded: bytes, credential: Credential, address: Callable[[], str]
    ) -> asyncio.Task[CheckCredentialResponse]:
        def finished(task: asyncio.Task[CheckCredentialResponse]) -> None:
            del self._checks[encoded]
            if not task.cancelled():
                task.exception()  # a check in the background may fail with nobody waiting for it

        if encoded not in self._checks:
            self._checks[encoded] = asyncio.create_task(self._check(encoded, credential, address()))
            self._checks[encoded].add_done_callback(finished)
        return self._checks[encoded]

    async def _check(self, encoded: bytes, credential: Credential, address: str) -> CheckCredentialResponse:
        response = await self._ask(credential)
        now_s = self._clock_s()
        if response.HasField("key"):
            _remember(self._valid, encoded, (response.key, now_s))
            return response
        if self._valid.pop(encoded, None) is None and encoded not in self._invalid:
            self._guesses.charge(_network_of(address), now_s)
        _remember(self._invalid, encoded, now_s)
        return response

    async def _ask(self, credential: Credential, *, issue_token: bool = False) -> CheckCredentialResponse:
        try:
            return await self._client.check_credential(credential, issue_token=issue_token)
        except UnknownOutcomeError as error:
            raise NotAppliedError(str(error)) from error  # a credential check changes nothing, so it is safe to retry


def _authenticated(response: CheckCredentialResponse) -> CheckCredentialResponse:
    if not response.HasField("key"):
        raise unauthenticated()
    return response


def _remember[Value](cache: OrderedDict[bytes, Value], encoded: bytes, value: Value) -> None:
    cache[encoded] = value
    cache.move_to_end(encoded)
    if len(cache) > limits.CREDENTIALS_MAX:
        cache.popitem(last=False)


def _network_of(address: str) -> str:
    """Return the rate-limit key for an address.

    IPv6 addresses are grouped by /64, which one client usually controls.
    """
    try:
        found = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    return str(found.ipv4_mapped or found.packed[:8].hex())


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
    return _of_authorization(authorization) if len(authorization) <= limits.CREDENTIAL_CHARACTERS_MAX else None


@lru_cache(limits.AUTHORIZATIONS_REMEMBERED_MAX)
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
    is_possible = secret and len(secret) + len(key_id) <= limits.CREDENTIAL_CHARACTERS_MAX
    return Credential(key_id=key_id, secret=secret) if is_possible else None


def _basic(value: str) -> Credential | None:
    try:
        key_id, _, secret = base64.b64decode(value + "==").decode().partition(":")
    except ValueError:
        return None
    return secret_credential(secret, key_id)
