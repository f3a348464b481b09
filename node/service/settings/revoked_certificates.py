"""Checks callers against the revoked certificates, which the `refused_certificates` setting lists.

Each line of the TOML document has a certificate's URI name and a time. Every service and every link between nodes
refuses certificates that were issued for that name before that time. Later ones are valid, so a name can get a new
certificate. For example:

"spiffe://kibubu/analyst/amina" = 2027-03-01T09:30:00Z
"""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from typing import Any

from cryptography import x509

from node.payments.document_rules import check_only_key, parse_toml
from node.service.records.in_force import InForce
from node.storage.books.ledger_store import LedgerStore

KIND, KEY = "refused_certificates", "all"
SPIFFE_PREFIX = "spiffe://kibubu/"
_REMEMBERED_MAX = 1_024


def refused_from(body: bytes, put_s: float = float("inf")) -> dict[bytes, float]:
    """Return, for each name, the issue time from which its certificates are valid. Raise ValueError if malformed.

    Times are capped at `put_s`, when the document was stored. Otherwise one wrong date could revoke all future
    certificates.
    """
    table = parse_toml(body)
    refused = {}
    for name, time in table.items():
        if not name.startswith(SPIFFE_PREFIX) or name.removeprefix(SPIFFE_PREFIX).count("/") != 1:
            raise ValueError(f"{name[:80]!r}: must be a certificate's URI name, {SPIFFE_PREFIX}ROLE/NAME")
        if not isinstance(time, datetime.datetime) or time.tzinfo is None:
            raise ValueError(f"{name}: must be a time with a time zone, such as 2027-03-01T09:30:00Z, not {time!r}")
        refused[name.encode()] = min(time.timestamp(), put_s)
    return refused


def check_document(key: str, body: bytes) -> str:
    """Validate a `refused_certificates` document and return its key. Raise ValueError if it is invalid."""
    check_only_key(key, KEY)
    refused_from(body)
    return KEY


class RefusedCertificates:
    """Checks whether a caller's certificate is revoked. It runs on every call, and usually costs one dict look-up."""

    def __init__(self, store: LedgerStore) -> None:
        nothing: dict[bytes, float] = {}
        self._in_force = InForce(store, KIND, KEY, lambda one: refused_from(one.body, one.timestamp_ns / 1e9), nothing)
        self._issued_s: dict[bytes, float] = {}  # a cache of issue times, by certificate

    def __call__(self, auth_context: Mapping[str, Any]) -> bool:
        """Return whether the certificate in this gRPC authentication context is revoked."""
        refused = self._in_force()
        if not refused:
            return False
        good_from_s = max((refused.get(name, 0.0) for name in auth_context.get("peer_uri", ())), default=0.0)
        return good_from_s > 0 and any(self._issued(pem) < good_from_s for pem in auth_context["x509_pem_cert"])

    def _issued(self, pem: bytes) -> float:
        issued_s = self._issued_s.get(pem)
        if issued_s is None:
            if len(self._issued_s) >= _REMEMBERED_MAX:
                self._issued_s.clear()
            issued_s = x509.load_pem_x509_certificate(pem).not_valid_before_utc.timestamp()
            self._issued_s[pem] = issued_s
        return issued_s
