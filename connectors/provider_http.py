"""Makes HTTP calls to one provider, with limits on time and size.

ProviderError
├── NotSentError    the request certainly did not reach the provider
│   └── NoConnectionError
└── NoAnswerError   the request may have been carried out
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from typing import TypeVar

import aiohttp
import msgspec
from msgspec import Struct
from yarl import URL

from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.http_client import open_session

ANSWER_BYTES_MAX = 64 * 1_024
Shape = TypeVar("Shape")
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

    def result(self, shape: type[Shape]) -> Shape | None:
        """Return the body of a successful answer as `shape`, or None."""
        return read_json(self.body, shape) if self.is_success else None


def read_json(body: bytes, shape: type[Shape]) -> Shape | None:
    """Return the body as `shape`, or None if it is not JSON of that shape."""
    try:
        return msgspec.json.decode(body, type=shape)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return None


class ProviderHttp:
    def __init__(self, url: URL, *, timeout_s: float, tls: ssl.SSLContext | None = None) -> None:
        # A time-out while connecting proves that nothing was sent, so it must come before the total time-out.
        self._timeout = aiohttp.ClientTimeout(total=timeout_s, sock_connect=timeout_s / 2)
        self._session = open_session(
            url, {"Accept-Encoding": "identity"}, timeout_s=timeout_s,
            connections=0,  # The partner's concurrency limits them.
            follows_proxy=not is_loopback(url.host or ""), tls=tls,
        )  # fmt: skip

    async def call(self, request: Request) -> Answer:
        """Make the call. A POST is never repeated, and redirects are not followed. Raises a ProviderError."""
        try:
            async with self._session.request(
                request.method, request.url, headers=request.headers, data=request.body, timeout=self._timeout,
                allow_redirects=False, auto_decompress=False,
                skip_auto_headers=("Accept",),  # Mojaloop refuses a callback with aiohttp's default, */*.
            ) as response:  # fmt: skip
                body = bytearray()
                async for chunk in response.content.iter_any():
                    body += chunk
                    if len(body) > request.answer_bytes_max:
                        raise NoAnswerError(f"the answer is longer than {request.answer_bytes_max} bytes")
                return Answer(response.status, bytes(body))
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise NoConnectionError(f"no connection: {type(error).__name__}") from error
        except (aiohttp.ClientError, TimeoutError) as error:
            raise NoAnswerError(f"no answer: {type(error).__name__}") from error

    async def close(self) -> None:
        await self._session.close()
