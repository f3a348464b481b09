"""The table [https] of an edge that ends TLS itself."""

from __future__ import annotations

import ssl
from typing import Annotated

from kibubu_process.config import ConfigError, Table
from kibubu_process.settings import OptionalPath


class Https(Table, frozen=True, forbid_unknown_fields=True):
    cert: Annotated[OptionalPath, "the certificate that callers see, followed by its chain"] = None
    key: Annotated[OptionalPath, "its private key"] = None


def server_context(table: Https) -> ssl.SSLContext | None:
    """None = the table is empty. Raises ConfigError."""
    if table == Https():
        return None
    if table.cert is None or table.key is None:
        raise ConfigError("https: needs both cert and key")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(table.cert, table.key, password="")  # never ask on the terminal
    except OSError as error:
        raise ConfigError(f"https: cert and key must be a pair in PEM, without a password: {error.strerror}") from error
    return context
