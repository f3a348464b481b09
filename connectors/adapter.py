"""Defines what an adapter provides, and the settings that all partners have, including TLS in both directions.

An adapter never sends a payment itself. It builds the request and reads the answer, and `Partner` makes the one call.
"""

from __future__ import annotations

import re
import ssl
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Annotated, ClassVar, NamedTuple

from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Meta, Struct
from yarl import URL

from connectors.leader_link import LeaderLink
from connectors.provider_http import Answer, NotSentError, ProviderError, ProviderHttp, Request
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.http_client import tls_context
from kibubu_shared.process.settings import Address, OptionalPath, Text, between, host_and_port, secret_in

CONCURRENCY_MAX = 1_000
# A send starts within its lease of 60 s, and staff may refund after 120 s. The call must have ended by then.
TIMEOUT_S_MAX = 45
TEXT_LENGTH_MAX = 200  # of a provider's message or reference; keeps a batch of reports small
TOKENS_MAX, TOKEN_LENGTH_MAX, UNITS_LENGTH_MAX = 4, 40, 20  # what the leader keeps
_DECIMAL = re.compile(r"[0-9]{1,15}(\.[0-9]{1,20})?")


class OutboundTls(Table, frozen=True, forbid_unknown_fields=True):
    ca: Annotated[OptionalPath, "The CA of the partner's server certificate. Without it, public CAs are trusted."] = (
        None
    )
    cert: Annotated[OptionalPath, "The client certificate that the partner requires, followed by its chain."] = None
    key: Annotated[OptionalPath, "The private key of that certificate."] = None

    def load(self, key: str) -> ssl.SSLContext | None:
        """Return the context for calls to the partner, or None for the default one. Raises ConfigError."""
        if self == OutboundTls():
            return None
        if (self.cert is None) != (self.key is None):
            raise ConfigError(f"{key}: needs both cert and key, or neither")
        with _loading(key):
            context = ssl.create_default_context(cafile=self.ca) if self.ca else tls_context()
            if self.cert is not None:
                context.load_cert_chain(self.cert, self.key, password="")  # never prompt for a password
        return context


@dataclass(frozen=True, slots=True)
class Listener:
    address: tuple[str, int]
    tls: ssl.SSLContext | None  # requires a client certificate
    client_names: frozenset[str]


class InboundTls(Table, frozen=True, forbid_unknown_fields=True):
    listen: Annotated[Address, "The address that takes this partner's requests, with mutual TLS."] = ""
    cert: Annotated[OptionalPath, "The server certificate of that address, followed by its chain."] = None
    key: Annotated[OptionalPath, "The private key of that certificate."] = None
    client_ca: Annotated[OptionalPath, "The CA of the partner's client certificate."] = None
    client_names: Annotated[
        tuple[Text, ...],
        Meta(title="a list of texts"),
        "The common names or DNS names of the partner's client certificates. The CA's other certificates are refused.",
    ] = ()

    def load(self, key: str, *, allows_plain: bool) -> Listener | None:
        """Return the listener, or None if the table is empty. Raises ConfigError."""
        if self == InboundTls():
            return None
        if allows_plain and self == InboundTls(self.listen) and is_loopback(host_and_port(self.listen)[0]):
            return Listener(host_and_port(self.listen), None, frozenset())
        if not (self.listen and self.cert and self.key and self.client_ca and self.client_names):
            raise ConfigError(f"{key}: needs listen, cert, key, client_ca and client_names")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # The CA need not be a root.
        with _loading(key):
            context.load_cert_chain(self.cert, self.key, password="")
            context.load_verify_locations(self.client_ca)
        return Listener(host_and_port(self.listen), context, frozenset(self.client_names))


@contextmanager
def _loading(key: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ConfigError(f"{key}: the files must be PEM, and the key must match cert and have no password: "
                          f"{error.strerror}") from error  # fmt: skip


class Result(Struct, frozen=True):
    """What one send, query or authenticated callback established."""

    outcome: pb.Outcome.ValueType
    detail: str = ""
    provider_reference: str = ""
    is_fault: bool = False  # The provider or our account is out of order, so other payments would fail too.
    tokens: tuple[str, ...] = ()
    units: str = ""
    discount_minor: int = 0
    is_incomplete: bool = False  # see Report.is_incomplete
    is_refusal: bool = False  # The fault is an answer that the payer's number or amount may have caused.

    def report(self, payment_id: bytes, partner: str = "") -> pb.Report:
        return pb.Report(
            payment_id=payment_id, partner=partner, outcome=self.outcome, detail=self.detail[:TEXT_LENGTH_MAX],
            provider_reference=self.provider_reference[:TEXT_LENGTH_MAX], units=self.units[:TEXT_LENGTH_MAX],
            tokens=[token[:TEXT_LENGTH_MAX] for token in self.tokens[:TOKENS_MAX]], discount_minor=self.discount_minor,
            is_incomplete=self.is_incomplete,
        )  # fmt: skip


def unknown(detail: str) -> Result:
    return Result(pb.OUTCOME_UNKNOWN, detail, is_fault=True)


class StatementLine(NamedTuple):
    """A line of the CSV file that `kibubu rails reconcile` reads."""

    date: date  # in the currency's country
    payment_id: str
    reference: str
    direction: str
    amount: Decimal
    currency: str
    status: str


class Adapter(ABC):
    deliveries: ClassVar[frozenset[str]]  # the fields of `Claim.delivery` that it handles, such as "bill"
    callback_reply: ClassVar[bytes] = b""  # the JSON that acknowledges an unauthenticated callback
    request_bytes_max: ClassVar[int] = 64 * 1_024  # of a request to `routes`
    # False saves three timers for each payment. `prepare_send` and `read_send` must then never wait, and `query` only
    # for one call to the provider, which has its own time-out.
    needs_timeouts: ClassVar[bool] = True

    @abstractmethod
    async def prepare_send(self, claim: pb.Claim) -> Request:
        """Return the request that delivers the payment. Calls made here must move no money. Raises a ProviderError.

        If it sets `claim.memo`, the claims for later queries have that memo.
        """

    @abstractmethod
    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        """Interpret the answer to that request. The result is FAILED only if the answer rules out a delivery.

        It may wait for a callback. After the partner's `timeout_s` it is cancelled, and the outcome is unknown.
        """

    def end_send(self, claim: pb.Claim) -> None:  # noqa: B027 (optional)
        """Release what `prepare_send` set up. It is called after every send, however that ended."""

    @abstractmethod
    async def query(self, claim: pb.Claim) -> Result:
        """Ask for the payment's status. "Not found" is UNKNOWN. Raises a ProviderError."""

    async def look_up(self, claim: pb.Claim) -> pb.LookupAnswer:
        """Ask who holds the destination, without moving money. It is cancelled when late. Raises a ProviderError."""
        raise NotSentError("this adapter has no look-up")

    async def register(self, msisdns: Sequence[str], currency: str) -> str:
        """Tell a switch that these numbers are ours, and return the request's ID. Raises a ProviderError."""
        raise NotSentError("this partner keeps no directory of numbers")

    async def balance(self) -> pb.ReportedBalance | None:
        """Return what the provider holds for us, or None if it cannot be asked. Raises a ProviderError."""
        return None

    def statement(self, currency: str, first: date, last: date) -> AsyncIterator[StatementLine]:
        """Yield the provider's own list of the payments of these days. Raises a ProviderError."""
        raise NotSentError("this partner has no API for statements; download the statement from its portal")

    def read_callback(self, body: bytes) -> pb.QueryRequest | None:
        """Return the payment that an unauthenticated callback names. The status in such a callback moves no money."""
        return None

    def routes(self) -> Sequence[web.RouteDef]:
        """Return the handlers for the partner's listener. A KibubuError in a handler becomes HTTP 503."""
        return ()

    async def close(self) -> None:  # noqa: B027 (optional)
        """End the adapter's background tasks."""


MakeAdapter = Callable[[ProviderHttp, LeaderLink], Adapter]


def _check_url(text: str) -> None:
    url = URL(text)
    is_safe = url.scheme == "https" or (url.scheme == "http" and is_loopback(url.host or ""))
    if not (is_safe and url.host) or url.user or url.password or url.query_string or url.fragment:
        raise ValueError("not a base URL")


BaseUrl = Annotated[
    str, Meta(title="an https URL, or an http URL on loopback", extra={"check": _check_url, "secret": True})
]


class PartnerTable(Table, frozen=True, kw_only=True, forbid_unknown_fields=True):
    url: Annotated[BaseUrl, "The base URL of the provider's API."]
    concurrency: Annotated[
        int,
        between(1, CONCURRENCY_MAX),
        "The maximum number of sends, and of look-ups, in flight. Queries get a quarter.",
    ] = 50
    timeout_s: Annotated[int, between(1, TIMEOUT_S_MAX), "The time allowed for one call to the provider."] = 20
    tls: OutboundTls = OutboundTls()

    def load(self, key: str) -> MakeAdapter:
        """Read the adapter's secrets. `key` is the table's name, for messages. Raises ConfigError."""
        raise NotImplementedError

    def listener(self, key: str) -> Listener | None:
        return None


class ListeningTable(PartnerTable, frozen=True, kw_only=True):
    """The settings of a partner that also calls us."""

    # True if the adapter verifies a signature on each request, so that a listener on loopback needs no TLS.
    allows_plain: ClassVar[bool] = False
    inbound: InboundTls = InboundTls()

    def listener(self, key: str) -> Listener | None:
        return self.inbound.load(f"{key}.inbound", allows_plain=self.allows_plain)


@dataclass(frozen=True, slots=True)
class PartnerConfig:
    """A partner's settings, with its files read."""

    table: PartnerTable
    make_adapter: MakeAdapter
    tls: ssl.SSLContext | None = None
    listener: Listener | None = None

    @classmethod
    def load(cls, name: str, table: PartnerTable) -> PartnerConfig:
        key = f"partners.{name}"
        return cls(table, table.load(key), table.tls.load(f"{key}.tls"), table.listener(key))


def text_secret(file: Path, key: str) -> str:
    """Return the secret in a file. Raises ConfigError unless it fits into an HTTP header."""
    secret = secret_in(file, key)
    if not (secret.isascii() and secret.decode().isprintable()):
        raise ConfigError(f"{key}: {file}: must hold one line of ASCII characters")
    return secret.decode()


def amount_of(claim: pb.Claim) -> Decimal:
    """Return the amount in whole units. Raises NotSentError, because a guessed exponent could multiply it."""
    if claim.currency not in CURRENCIES:
        raise NotSentError(f"this connector does not support the currency {claim.currency}")
    return Decimal(claim.amount_minor).scaleb(-CURRENCIES[claim.currency].exponent)


def balance_of(answer: Answer, amount: str, currency: str) -> pb.ReportedBalance:
    """Return the balance that was read from this answer. Raises ProviderError, so that a bad one never counts as 0."""
    minor = minor_of(amount.removeprefix("-"), currency, rounds_down=True)
    if minor is None or not answer.is_success:
        raise ProviderError(f"HTTP {answer.status} without a balance in a known currency")
    return pb.ReportedBalance(currency=currency, amount_minor=-minor if amount.startswith("-") else minor)


def minor_of(text: str, currency: str, *, rounds_down: bool = False) -> int | None:
    """Return a decimal amount in minor units, or None if it is malformed, too precise or in an unknown currency."""
    if currency not in CURRENCIES or not _DECIMAL.fullmatch(text):
        return None
    amount = Decimal(text).scaleb(CURRENCIES[currency].exponent)
    return int(amount) if rounds_down or amount == int(amount) else None
