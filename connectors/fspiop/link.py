"""Exchanges FSPIOP messages with one partner: signs, authenticates, and pairs each request with its callback.

Signatures are JWS with RS256, and are verified over the bytes that were received.

FSPIOP answers a request with an empty 202, and later with a PUT to the resource or to its `/error`. Every message goes
to the configured URL, and never to an address from a message.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from collections.abc import Callable, Collection, Coroutine, Mapping
from dataclasses import dataclass
from email.utils import formatdate, parsedate_to_datetime
from pathlib import Path
from typing import Any, TypeVar

import msgspec
from aiohttp import web
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey, RSAPublicKey
from cryptography.hazmat.primitives.serialization import load_pem_private_key, load_pem_public_key
from msgspec import Struct, field
from yarl import URL

from connectors.fspiop.messages import Code, Error, ErrorInformation, Message, base64url, encode, from_base64url
from connectors.provider_http import Answer, ProviderError, ProviderHttp, Request, read_json
from kibubu_client.errors import KibubuError
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.settings import secret_in
from kibubu_shared.process.tasks import cancel_all

JWS_ALGORITHM = "RS256"
KEY_BITS_MIN = 2_048

TASKS_MAX = 2_000  # requests that have got their 202 and not yet their callback
CALLBACK_PAUSES_S = (0.5, 1.0, 2.0, 4.0)  # before each further attempt to deliver a callback
STOP_S_MAX = 10.0
VERSIONS = {"1": "1.1", "2": "2.0"}  # by major version
RELAYED = "Kibubu-Relayed"
_RELAYED_HEADERS = ("Content-Type", "Date", "FSPIOP-Source", "FSPIOP-Destination", "FSPIOP-Signature")
_log = logging.getLogger("kibubu.connectors")
Shape = TypeVar("Shape", bound=Message)


class ProtectedHeader(Struct, frozen=True, omit_defaults=True):
    """The headers that a signature covers."""

    alg: str
    method: str = field(name="FSPIOP-HTTP-Method")
    uri: str = field(name="FSPIOP-URI")
    source: str = field(name="FSPIOP-Source")
    destination: str = field(name="FSPIOP-Destination", default="")
    date: str = field(name="Date", default="")


class _Signature(Struct, rename="camel"):
    protected_header: str
    signature: str


def sign_jws(key: RSAPrivateKey, protected: ProtectedHeader, body: bytes) -> str:
    """Return the value of the header FSPIOP-Signature."""
    header = base64url(encode(protected))
    signature = key.sign(f"{header}.{base64url(body)}".encode(), PKCS1v15(), hashes.SHA256())
    return encode(_Signature(header, base64url(signature))).decode()


def verify_jws(key: RSAPublicKey, header: str, body: bytes) -> ProtectedHeader | None:
    """Return the signed headers, or None unless `header` is this key's signature of them and of the body."""
    given = read_json(header.encode(errors="replace"), _Signature)
    if given is None:
        return None
    signed = f"{given.protected_header}.{base64url(body)}".encode()
    try:
        key.verify(from_base64url(given.signature) or b"", signed, PKCS1v15(), hashes.SHA256())
    except InvalidSignature:
        return None
    protected = read_json(from_base64url(given.protected_header) or b"", ProtectedHeader)
    return protected if protected is not None and protected.alg == JWS_ALGORITHM else None


def private_key_in(file: Path, key: str) -> RSAPrivateKey:
    """Return the signing key in the file that the setting `key` names. Raises ConfigError."""
    try:
        found = load_pem_private_key(secret_in(file, key), None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        found = None
    if not isinstance(found, RSAPrivateKey) or found.key_size < KEY_BITS_MIN:
        raise ConfigError(f"{key}: {file}: must hold an RSA private key of at least 2048 bits, in PEM, unencrypted")
    return found


def public_key_in(file: Path, key: str) -> RSAPublicKey:
    """Return the public key in the file, which may be a certificate. Raises ConfigError."""
    try:
        pem = file.read_bytes()
        is_certificate = b"BEGIN CERTIFICATE" in pem
        found = x509.load_pem_x509_certificate(pem).public_key() if is_certificate else load_pem_public_key(pem)
    except OSError as error:
        raise ConfigError(f"{key}: {file}: {error.strerror}") from error
    except ValueError, UnsupportedAlgorithm:
        found = None
    if not isinstance(found, RSAPublicKey) or found.key_size < KEY_BITS_MIN:
        raise ConfigError(f"{key}: {file}: must hold an RSA public key or certificate of at least 2048 bits, in PEM")
    return found


@dataclass(frozen=True, slots=True)
class LinkSettings:
    url: URL
    fsp_id: str  # ours
    signing_key: RSAPrivateKey
    partner_fsp_id: str  # of the switch or the provider at `url`
    public_keys: Mapping[str, RSAPublicKey]  # of everybody whose messages are accepted
    other_connectors: tuple[URL, ...] = ()
    verifies_signatures: bool = True
    path_prefix: str = ""  # of our own routes; a signature does not cover it
    version: str = "1.1"  # of our own requests
    allows_unsigned_parties: bool = False

    @property
    def is_direct(self) -> bool:
        """True if the partner is no switch, so that every message is its own."""
        return len(self.public_keys) == 1


@dataclass(frozen=True, slots=True)
class Inbound:
    """An authenticated request or callback."""

    source: str
    path: str
    body: bytes
    date_ns: int  # when the source says that it signed the message; 0 if it has not signed a date
    version: str = ""  # of a callback, or in which to answer a request

    @property
    def error(self) -> ErrorInformation | None:
        return error_in(self) if self.path.endswith("/error") else None

    def result(self, shape: type[Shape]) -> Shape | None:
        return None if self.path.endswith("/error") else read_json(self.body, shape)

    def required(self, shape: type[Shape]) -> Shape:
        """Return the body, or raise the HTTP answer that names the malformed field."""
        try:
            return msgspec.json.decode(self.body, type=shape)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise refusal(Code.MALFORMED, str(error)) from None


@dataclass(frozen=True, slots=True, eq=False)
class Waiter:
    path: str
    sources: Collection[str]
    ignored_code: str
    callback: asyncio.Future[Inbound]


def refusal(code: Code, description: str, status: type[web.HTTPError] = web.HTTPBadRequest) -> web.HTTPError:
    return status(text=encode(Error.of(code, description)).decode(), content_type="application/json")


def error_in(answer: Answer | Inbound) -> ErrorInformation | None:
    found = read_json(answer.body, Error)
    return found.error_information if found else None


def described(answer: Answer) -> str:
    return f"HTTP {answer.status}: {error_in(answer) or 'no error code'}"


class Link:
    def __init__(self, http: ProviderHttp, settings: LinkSettings, clock_ns: Callable[[], int] = time.time_ns) -> None:
        self.http, self.settings, self.clock_ns = http, settings, clock_ns
        self.tasks: set[asyncio.Task[None]] = set()
        self._waiters: dict[str, list[Waiter]] = {}

    def request(
        self,
        method: str,
        path: str,
        destination: str,
        message: Message | None = None,
        *,
        date_ns: int = 0,
        version: str = "",
    ) -> Request:
        """Return a request to the partner, which is signed if it has a body. `destination` may be empty."""
        date = formatdate((date_ns or self.clock_ns()) // 10**9, usegmt=True)
        resource = path.split("/")[1]
        media_type = f"application/vnd.interoperability.{resource}+json;version={version or self.settings.version}"
        headers = {"Content-Type": media_type, "Date": date, "FSPIOP-Source": self.settings.fsp_id}
        if method in ("GET", "POST"):
            headers["Accept"] = media_type
        if destination:
            headers["FSPIOP-Destination"] = destination
        body = None if message is None else encode(message)
        if body is not None:
            protected = ProtectedHeader(JWS_ALGORITHM, method, path, self.settings.fsp_id, destination, date)
            signature = sign_jws(self.settings.signing_key, protected, body)
            headers |= {"FSPIOP-HTTP-Method": method, "FSPIOP-URI": path, "FSPIOP-Signature": signature}
        return Request(method, self.settings.url / path[1:], headers, body)

    async def authenticate(self, request: web.Request) -> Inbound:
        """Return the message, or raise its HTTP refusal. A GET has no signature, and relies on the listener's TLS."""
        headers, body = request.headers, await request.read()
        source, path = headers.get("FSPIOP-Source", ""), request.path.removeprefix(self.settings.path_prefix)
        if source not in self.settings.public_keys:
            raise refusal(Code.INVALID_SIGNATURE, "FSPIOP-Source must be a provider whose key is configured")
        if headers.get("FSPIOP-Destination", "") not in ("", self.settings.fsp_id):
            raise refusal(Code.INVALID, f"FSPIOP-Destination must be {self.settings.fsp_id}")
        version = _version_of(headers, is_request=request.method in ("GET", "POST"))
        # By default, Mojaloop's scheme adapter signs no party results.
        is_exempt = path.startswith("/parties/") and (self.settings.is_direct or self.settings.allows_unsigned_parties)
        is_unsigned = request.method == "GET" or (is_exempt and "FSPIOP-Signature" not in headers)
        if is_unsigned or not self.settings.verifies_signatures:
            return Inbound(source, path, body, 0, version)
        signed = verify_jws(self.settings.public_keys[source], headers.get("FSPIOP-Signature", ""), body)
        if signed is None:
            raise refusal(Code.INVALID_SIGNATURE, "FSPIOP-Signature must be the source's RS256 signature of the body")
        is_for_us = signed.destination in ("", self.settings.fsp_id)
        if (signed.method, signed.uri, signed.source) != (request.method, path, source) or not is_for_us:
            raise refusal(
                Code.INVALID_SIGNATURE, "The signed method, URI, source and destination must be the request's"
            )
        return Inbound(source, path, body, _date_ns_of(signed.date), version)

    # --- our requests -------------------------------------------------------------------------------------------------

    def expect(self, path: str, sources: Collection[str], ignored_code: str = "") -> Waiter:
        """Start to wait for a callback from one of the sources. It may arrive before the request's own answer."""
        waiter = Waiter(path, sources, ignored_code, asyncio.get_running_loop().create_future())
        self._waiters.setdefault(path, []).append(waiter)
        return waiter

    def forget(self, waiter: Waiter) -> None:
        self._waiters[waiter.path].remove(waiter)
        if not self._waiters[waiter.path]:
            del self._waiters[waiter.path]

    async def send(self, request: Request) -> None:
        """Make a request that moves no money. Raises a ProviderError unless it is accepted."""
        try:
            answer = await self.http.call(request)
        except ProviderError as error:
            raise ProviderError(f"{request.url.origin()}: {error}") from error
        if not answer.is_success:
            raise ProviderError(f"{request.url.origin()} answered {described(answer)}")

    async def ask(self, request: Request, path: str, sources: Collection[str]) -> Inbound:
        """Make a request that moves no money, and return its callback. The caller limits the time."""
        waiter = self.expect(path, sources)
        try:
            await self.send(request)
            return await waiter.callback
        finally:
            self.forget(waiter)

    def deliver(self, callback: Inbound, request: web.Request) -> bool:
        """Pass a callback to the requests that wait for it, or else to the other connectors and return False."""
        code = error.error_code if (error := callback.error) else None
        waiters = [
            one
            for one in self._waiters.get(callback.path.removesuffix("/error"), ())
            if callback.source in one.sources and code != one.ignored_code and not one.callback.done()
        ]
        for waiter in waiters:
            waiter.callback.set_result(callback)
        if not waiters and RELAYED not in request.headers:
            headers = {name: request.headers[name] for name in _RELAYED_HEADERS if name in request.headers}
            for url in self.settings.other_connectors:
                self.start(self.send(Request("PUT", url / callback.path[1:], headers | {RELAYED: "1"}, callback.body)))
        return bool(waiters)

    # --- the partner's requests ---------------------------------------------------------------------------------------

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run the work in the background, or raise HTTP 503 if there is too much of it."""
        if len(self.tasks) >= TASKS_MAX:
            work.close()
            raise refusal(Code.UNAVAILABLE, "Too many requests are in progress", web.HTTPServiceUnavailable)
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self._finish)
        return task

    def _finish(self, task: asyncio.Task[None]) -> None:
        self.tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            unexpected = None if isinstance(error, ProviderError | KibubuError) else error
            _log.warning(
                "%s: a callback was not sent: %r", self.settings.partner_fsp_id, str(error), exc_info=unexpected
            )

    async def answer(self, request: Inbound, message: Message, resource_id: str = "", *, date_ns: int = 0) -> None:
        path = f"{request.path}/{resource_id}" if resource_id else request.path
        await self.call_back(path, request.source, message, date_ns=date_ns, version=request.version)

    async def call_back(
        self, path: str, destination: str, message: Message, *, date_ns: int = 0, version: str = "", method: str = "PUT"
    ) -> None:
        """Deliver a result or an error, in several attempts if necessary. Raises a ProviderError."""
        path += "/error" if isinstance(message, Error) else ""
        request = self.request(method, path, destination, message, date_ns=date_ns, version=version)
        for pause_s in (0.0, *CALLBACK_PAUSES_S):
            await asyncio.sleep(pause_s)
            try:
                answer = await self.http.call(request)
            except ProviderError as error:
                problem = str(error)
                continue
            if answer.is_success:
                return
            problem = described(answer)
            if answer.status < 500:
                break
        shown = "a party" if "/MSISDN/" in path else path  # Logs contain no phone numbers.
        raise ProviderError(f"the result for {shown} was not delivered: {problem}")

    async def close(self) -> None:
        """Give the callbacks in progress time to leave, because a switch aborts a transfer that gets no result."""
        if self.tasks:
            await asyncio.wait(self.tasks, timeout=STOP_S_MAX)
        await cancel_all(self.tasks)


def _version_of(headers: Mapping[str, str], *, is_request: bool) -> str:
    """Return a version that the request accepts, preferably its own, or raise HTTP 406."""
    own, accepted = (re.findall(r"version *= *([0-9]+)", headers.get(name, "")) for name in ("Content-Type", "Accept"))
    for major in (*own, *VERSIONS):
        if major in VERSIONS and (not is_request or major in (accepted or VERSIONS)):
            return VERSIONS[major]
    raise refusal(Code.UNACCEPTABLE_VERSION, "Accept must allow version 1 or 2", web.HTTPNotAcceptable)


def _date_ns_of(text: str) -> int:
    try:
        date = parsedate_to_datetime(text)
        return int(date.timestamp()) * 10**9 if date.tzinfo else 0
    except ValueError, OverflowError:
        return 0
