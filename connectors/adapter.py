"""Defines what an adapter provides, and the settings that all partners have.

An adapter never sends a payment itself. It builds the request and reads the answer, and `Partner` makes the one call.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Protocol

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Meta, Struct
from yarl import URL

from connectors.provider_http import Answer, NotSentError, ProviderHttp, Request
from kibubu_client.currencies import CURRENCIES
from kibubu_process.addresses import is_loopback
from kibubu_process.config import ConfigError, Table
from kibubu_process.settings import between, secret_in

CONCURRENCY_MAX = 1_000
# A send starts within its lease of 60 s, and staff may refund after 120 s. The call must have ended by then.
TIMEOUT_S_MAX = 45


class Result(Struct, frozen=True):
    """What one send or query established."""

    outcome: pb.Outcome.ValueType
    detail: str = ""
    provider_reference: str = ""
    is_fault: bool = False  # The provider or our account is out of order, so other payments would fail too.


def unknown(detail: str) -> Result:
    return Result(pb.OUTCOME_UNKNOWN, detail, is_fault=True)


class Adapter(Protocol):
    async def prepare_send(self, claim: pb.Claim) -> Request:
        """Return the request that delivers the payment. Calls made here must move no money. Raises a ProviderError."""

    def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        """Interpret the answer to that request. The result is FAILED only if the answer rules out a delivery."""

    async def query(self, claim: pb.Claim) -> Result:
        """Ask for the payment's status. "Not found" is UNKNOWN. Raises a ProviderError."""

    def read_callback(self, body: bytes) -> pb.QueryRequest | None:
        """Return the payment that a callback names. The status in a callback is never used."""


MakeAdapter = Callable[[ProviderHttp], Adapter]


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
        int, between(1, CONCURRENCY_MAX), "The maximum number of sends in flight. Queries get a quarter as many."
    ] = 50
    timeout_s: Annotated[int, between(1, TIMEOUT_S_MAX), "The time allowed for one call to the provider."] = 20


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
