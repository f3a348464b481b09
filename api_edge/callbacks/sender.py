"""Sends one HTTP request to a callback receiver.

The IP address is checked where the socket is made, so a name that resolves to a private address later gains nothing.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any
from urllib.parse import quote, urlsplit

from api_edge.callback_addresses import NOT_PUBLIC, AddressRules, ip_literal
from api_edge.limits import URLS_REMEMBERED_MAX
from kibubu_client.operator import current_operator
from kibubu_shared.process.http_connections import (
    Answer,
    Connections,
    Lookup,
    NotConnectedError,
    Origin,
    Resolver,
    header_lines,
    system_lookup,
)

ANSWER_BYTES_MAX = 4_096  # how much of the response body is kept
_PORTS = {"http": 80, "https": 443}
_HEADERS = "Accept: */*\r\nAccept-Encoding: identity\r\n"


class Sender:
    def __init__(
        self, rules: AddressRules, *, lookup: Lookup = system_lookup,
        new_socket: Callable[[Any], socket.socket] | None = None, trust: ssl.SSLContext | None = None,
    ) -> None:  # fmt: skip
        """Create a sender. `trust`, if given, replaces the system's certificate authorities."""
        self._rules, self._resolver = rules, Resolver(lookup)
        self._connections = Connections(self._allowed_ips, trust or _system_trust(), new_socket)
        self._checked_url = lru_cache(URLS_REMEMBERED_MAX)(self._check_url)

    async def aclose(self) -> None:
        self._resolver.close()
        await self._connections.close()

    async def send(self, method: str, url: str, headers: Mapping[str, str], body: bytes, timeout_s: float) -> Answer:
        """Send one request and return the response or the error.

        The HTTP status is returned even if the body never ends. Raises ValueError if a header contains a line break.
        """
        try:
            origin, target = self._checked_url(url)
            request = f"{method} {target}{header_lines(headers)}Content-Length: {len(body)}\r\n\r\n".encode() + body
            # A repeat has the same webhook-id.
            return await self._connections.send(origin, request, timeout_s, ANSWER_BYTES_MAX, may_repeat=True)
        except NotConnectedError as error:
            return Answer(error=str(error))

    def _check_url(self, url: str) -> tuple[Origin, str]:
        """Returns the origin, and the part of a request's head that depends on the URL alone."""
        if problem := self._rules.problem(url):
            raise NotConnectedError(f"the address {problem}")
        parts = urlsplit(url)  # nothing is decoded: a token in the URL must arrive as it was given
        origin = Origin(parts.hostname or "", parts.port or _PORTS[parts.scheme], parts.scheme == "https")
        if not self._rules.may_resolve(origin.host):
            raise NotConnectedError("the address is not among the hosts that the operator allows for callbacks")
        name = f"[{origin.host}]" if ":" in origin.host else origin.host.removesuffix(".")
        port = "" if origin.port == _PORTS[parts.scheme] else f":{origin.port}"
        query = f"?{parts.query}" if parts.query else ""
        agent = quote(current_operator().brand, safe=" &'+")
        return origin, f"{parts.path or '/'}{query} HTTP/1.1\r\nHost: {name}{port}\r\nUser-Agent: {agent}\r\n{_HEADERS}"

    async def _allowed_ips(self, host: str) -> list[str]:
        ips = [host] if ip_literal(host) else await self._resolver.resolve(host)
        if not (allowed := [ip for ip in ips if self._rules.may_connect(ip)]):
            raise NotConnectedError(f"the address {NOT_PUBLIC}")
        return allowed


@lru_cache(1)
def _system_trust() -> ssl.SSLContext:
    return ssl.create_default_context()
