"""One HTTP request to a receiver. The address is judged where its socket is made, so a name that stands for another
address by now gains nothing. No redirect is followed, no proxy used, no cookie kept and nothing unpacked."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import lru_cache
from typing import Any, NamedTuple

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from api_edge.callbacks.addresses import NOT_PUBLIC, AddressRules

ANSWER_BYTES_MAX = 4_096
LOOKUPS_AT_ONCE_MAX = 128
URLS_REMEMBERED_MAX = 4_096
IDLE_CONNECTION_S = 4.0  # many servers close theirs after five seconds
_HEADERS = {"User-Agent": "Kibubu", "Accept-Encoding": "identity"}

Lookup = Callable[[str], list[str]]


class Answer(NamedTuple):
    status: int = 0
    body: bytes = b""
    error: str = ""


class _ForbiddenAddressError(OSError):
    def __init__(self, rule: str) -> None:
        super().__init__(f"the address {rule}")


def system_lookup(host: str) -> list[str]:
    return [str(found[4][0]) for found in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]


class _Resolver(AbstractResolver):
    """Has threads of its own: the loop's four would soon all wait for dead name servers."""

    def __init__(self, lookup: Lookup) -> None:
        self._lookup = lookup
        self._threads = ThreadPoolExecutor(LOOKUPS_AT_ONCE_MAX, "kibubu-lookup")

    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_UNSPEC) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host, host=ip, port=port, family=socket.AF_INET6 if ":" in ip else socket.AF_INET, proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for ip in await asyncio.get_running_loop().run_in_executor(self._threads, self._lookup, host)
        ]  # fmt: skip

    async def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)


def _new_socket(address_info: Any) -> socket.socket:
    return socket.socket(*address_info[:3])


class Sender:
    def __init__(
        self, rules: AddressRules, *, lookup: Lookup = system_lookup,
        new_socket: Callable[[Any], socket.socket] = _new_socket, trust: ssl.SSLContext | None = None,
    ) -> None:  # fmt: skip
        """`trust`: instead of the system's certificate authorities."""
        self._rules, self._new_socket, self._resolver = rules, new_socket, _Resolver(lookup)
        self._checked_url = lru_cache(URLS_REMEMBERED_MAX)(self._check_url)
        connector = aiohttp.TCPConnector(
            limit=0, resolver=self._resolver, socket_factory=self._checked_socket, ssl=trust or True,
            keepalive_timeout=IDLE_CONNECTION_S,
        )  # fmt: skip
        self._session = aiohttp.ClientSession(
            connector=connector, headers=_HEADERS, cookie_jar=aiohttp.DummyCookieJar(), trust_env=False,
            auto_decompress=False, timeout=aiohttp.ClientTimeout(), read_bufsize=ANSWER_BYTES_MAX,
        )  # fmt: skip

    async def aclose(self) -> None:
        await self._session.close()
        await self._resolver.close()

    async def send(self, method: str, url: str, headers: Mapping[str, str], body: bytes, timeout_s: float) -> Answer:
        """A status counts even if the body behind it never ends."""
        status, answer = 0, b""
        try:
            async with (
                asyncio.timeout(timeout_s),
                self._session.request(
                    method, self._checked_url(url), headers=headers, data=body, allow_redirects=False
                ) as response,
            ):
                status = response.status
                while len(answer) < ANSWER_BYTES_MAX and not response.content.at_eof():
                    answer += await response.content.read(ANSWER_BYTES_MAX - len(answer))
        except (aiohttp.ClientError, OSError, ValueError) as error:
            return Answer(status, answer, _sentence(error))
        return Answer(status, answer)

    def _check_url(self, url: str) -> URL:
        if problem := self._rules.problem(url):
            raise _ForbiddenAddressError(problem)
        parsed = URL(url, encoded=True)  # a token in it must arrive as it was given
        if not self._rules.may_resolve(parsed.raw_host or ""):
            raise _ForbiddenAddressError("is not among the hosts that the operator lets callbacks go to")
        return parsed

    def _checked_socket(self, address_info: Any) -> socket.socket:
        if not self._rules.may_connect(address_info[4][0]):
            raise _ForbiddenAddressError(NOT_PUBLIC)
        return self._new_socket(address_info)


def _sentence(error: Exception) -> str:
    """For the business. The library's own text may name addresses of the operator's network."""
    match error:
        case _ForbiddenAddressError():
            return str(error)
        case TimeoutError():
            return "no answer in time"
        case aiohttp.ClientSSLError():
            return "TLS failed: the certificate must be valid for the host, and from a known authority"
        case aiohttp.ClientConnectorDNSError():
            return "the host's name was not found"
        case aiohttp.ClientConnectorError(os_error=_ForbiddenAddressError()):
            return str(error.os_error)
        case aiohttp.ClientConnectorError():
            return "no connection could be made"
    return "the connection broke, or the answer was not HTTP"
