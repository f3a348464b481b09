"""Makes HTTP calls to one provider, with limits on time and size.

ProviderError
├── NotSentError    the request certainly did not reach the provider
│   └── NoConnectionError
└── NoAnswerError   the request may have been carried out
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from functools import lru_cache

import aiohttp
import msgspec
from msgspec import Struct
from yarl import URL

from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.http_client import open_session, proxy_for, shared_context
from kibubu_shared.process.http_connections import Connections, NotConnectedError, Origin, Resolver, header_lines

ANSWER_BYTES_MAX = 64 * 1_024
_HEADERS = {"User-Agent": "kibubu-connector", "Accept-Encoding": "identity"}
_IDEMPOTENT = ("GET", "PUT", "DELETE")
json_bytes = msgspec.json.Encoder(decimal_format="number").encode


class ProviderError(Exception):
    """A call failed. The message is logged and shown to staff, so it must not contain a secret."""


class NotSentError(ProviderError):
    def __init__(self, message: str, *, is_fault: bool = True) -> None:
        """`is_fault` is False if only this payment is affected, for example by an unknown phone number."""
        super().__init__(message)
        self.is_fault = is_fault


class NoConnectionError(NotSentError):
    pass


class NoAnswerError(ProviderError):
    pass


class Request(Struct, frozen=True):
    method: str
    url: URL
    headers: Mapping[str, str]
    body: bytes | None = None
    answer_bytes_max: int = ANSWER_BYTES_MAX


class Answer(Struct, frozen=True):
    status: int
    body: bytes

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    def result[Shape](self, shape: type[Shape]) -> Shape | None:
        """Return the body of a successful answer as `shape`, or None."""
        return read_json(self.body, shape) if self.is_success else None


def read_json[Shape](body: bytes, shape: type[Shape]) -> Shape | None:
    """Return the body as `shape`, or None if it is not JSON of that shape."""
    try:
        return msgspec.json.decode(body, type=shape)
    except msgspec.DecodeError, ValueError, RecursionError:
        return None


class ProviderHttp:
    """Calls the provider directly, or with aiohttp if the environment names a web proxy for `url`."""

    def __init__(self, url: URL, *, timeout_s: float, tls: ssl.SSLContext | None = None) -> None:
        # A time-out while connecting proves that nothing was sent, so it must come before the total time-out.
        self._timeout_s, self._connect_s, self._resolver = timeout_s, timeout_s / 2, Resolver()
        self._direct = Connections(self._resolver.resolve, tls or shared_context(), connect_s_max=self._connect_s)
        self._proxied: aiohttp.ClientSession | None = None
        if not is_loopback(url.host or "") and proxy_for(url):
            # The partner's concurrency limits the number of connections.
            self._proxied = open_session(url, _HEADERS, timeout_s=timeout_s, connections=0, follows_proxy=True, tls=tls)

    async def call(self, request: Request) -> Answer:
        """Make the call. A POST is never repeated, and redirects are not followed. Raises a ProviderError."""
        try:
            lines = header_lines(request.headers)
        except ValueError as error:
            raise NotSentError(str(error)) from None
        proxied = self._proxied
        answer = await (self._call_by_proxy(proxied, request) if proxied else self._call_directly(request, lines))
        if len(answer.body) > request.answer_bytes_max:
            raise NoAnswerError(f"the answer is longer than {request.answer_bytes_max} bytes")
        return answer

    async def _call_directly(self, request: Request, own_lines: str) -> Answer:
        method, url, body = request.method, request.url, request.body or b""
        origin, lines = _origin_and_headers(url.scheme, url.raw_authority)
        length = f"Content-Length: {len(body)}\r\n" if body or method != "GET" else ""
        head = f"{method} {url.raw_path_qs} HTTP/1.1\r\n{lines}{own_lines}{length}\r\n"
        try:
            answer = await self._direct.send(
                origin, head.encode(errors="surrogateescape") + body, self._timeout_s, request.answer_bytes_max + 1,
                may_repeat=method in _IDEMPOTENT,
            )  # fmt: skip
        except NotConnectedError as error:
            tls_reason = getattr(error.__cause__, "reason", None)  # The fault may be in our own certificate.
            raise NoConnectionError(f"no connection: {tls_reason or error}") from error
        if answer.error:
            raise NoAnswerError(answer.error)
        return Answer(answer.status, answer.body)

    async def _call_by_proxy(self, session: aiohttp.ClientSession, request: Request) -> Answer:
        try:
            async with session.request(
                request.method, request.url, headers=request.headers, data=request.body,
                timeout=aiohttp.ClientTimeout(total=self._timeout_s, sock_connect=self._connect_s),
                allow_redirects=False, auto_decompress=False,
                skip_auto_headers=("Accept",),  # Mojaloop refuses a callback with aiohttp's default, */*.
            ) as response:  # fmt: skip
                body = bytearray()
                while len(body) <= request.answer_bytes_max and (chunk := await response.content.readany()):
                    body += chunk
                return Answer(response.status, bytes(body))
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            # aiohttp may have failed to connect for a second attempt.
            kind = NoAnswerError if request.method in _IDEMPOTENT else NoConnectionError
            raise kind(f"no connection: {type(error).__name__}") from error
        except (aiohttp.ClientError, TimeoutError) as error:
            raise NoAnswerError(f"no answer: {type(error).__name__}") from error

    async def close(self) -> None:
        self._resolver.close()
        await self._direct.close()
        if self._proxied:
            await self._proxied.close()


@lru_cache
def _origin_and_headers(scheme: str, authority: str) -> tuple[Origin, str]:
    url = URL(f"{scheme}://{authority}")
    headers = {"Host": url.host_port_subcomponent or "", **_HEADERS}
    return Origin(url.raw_host or "", url.port or 0, scheme == "https"), header_lines(headers)
