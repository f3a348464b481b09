"""Defines what the publisher needs from a message broker, and how to connect to one."""

from __future__ import annotations

import logging
import ssl
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

CONTENT_TYPE = "application/cloudevents+json"
_WARN_EVERY_S = 30.0
_log = logging.getLogger("kibubu.publisher")


class PublishingError(Exception):
    """The publisher cannot continue. Its state file is still valid, and no event is lost."""


@dataclass(frozen=True, slots=True)
class Message:
    id: str  # unique among all ledgers
    category: str  # such as "payment"
    key: str  # the account number, or "" for a message that concerns all accounts
    body: bytes


class Broker(Protocol):
    async def publish(self, messages: Sequence[Message]) -> None:
        """Return once the broker has stored all messages, however long that takes. Raises PublishingError.

        A message must not be stored before an earlier one with the same key, even if the process is killed.
        """

    async def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class Connection:
    servers: Sequence[str]  # each is host:port
    topic: str
    uses_tls: bool = False
    ca_file: Path | None = None  # None trusts the system's certificate authorities
    cert_file: Path | None = None
    key_file: Path | None = None
    user: str = ""
    password: str = field(default="", repr=False)
    sasl_mechanism: str = "SCRAM-SHA-512"

    def tls_context(self) -> ssl.SSLContext | None:
        """Return the TLS settings, or None without TLS. Raises PublishingError if a file is unusable."""
        if not self.uses_tls:
            return None
        option = "--ca-file"
        try:
            context = ssl.create_default_context(cafile=self.ca_file)
            if self.cert_file is not None:
                option = "--cert-file and --key-file"
                context.load_cert_chain(self.cert_file, self.key_file, password="")
        except OSError as error:
            raise PublishingError(f"{option}: must be readable, unencrypted and in PEM format: {error}") from error
        return context


class Outage:
    """Logs why a broker takes no messages, without flooding the log, and when it has recovered."""

    def __init__(self, count_error: Callable[[], None]) -> None:
        self._count_error = count_error
        self._warned_s: float | None = None

    def report(self, reason: object) -> None:
        self._count_error()
        if self._warned_s is None or time.monotonic() - self._warned_s >= _WARN_EVERY_S:
            self._warned_s = time.monotonic()
            _log.warning("waiting for the broker: %s", reason)

    def end(self) -> None:
        if self._warned_s is not None:
            self._warned_s = None
            _log.info("the broker is storing events again")
