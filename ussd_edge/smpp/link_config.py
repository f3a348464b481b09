"""This module defines the SMPP link settings that the USSD bridge and the SMS outbox share."""

from __future__ import annotations

import ssl
from typing import Annotated

from msgspec import Meta

from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.settings import OptionalPath, between, one_of
from ussd_edge.smpp.alphabets import ALPHABETS, GSM

TRANSCEIVER, SEPARATE = "transceiver", "separate"
_TON_MAX, _NPI_MAX = 6, 18


class LinkTable(Table, frozen=True, kw_only=True):
    alphabet: Annotated[str, one_of(ALPHABETS), "The centre's default alphabet, for `data_coding` 0."] = GSM
    source_ton: Annotated[
        Annotated[int, between(0, _TON_MAX)] | None,
        Meta(title=f"0 to {_TON_MAX}"),
        "The sender's type of number. The default is 3, or 5 for a name.",
    ] = None
    source_npi: Annotated[int, between(0, _NPI_MAX), "The sender's numbering plan."] = 0
    bind: Annotated[
        str, one_of((TRANSCEIVER, SEPARATE)), "`separate` binds a transmitter and a receiver on two connections."
    ] = TRANSCEIVER
    tls: Annotated[bool, "Connect with TLS, and verify the centre's certificate and host name."] = False
    tls_ca_file: Annotated[OptionalPath, "The certificate authorities to trust instead of the system's."] = None


def tls_context(table: LinkTable, table_name: str) -> ssl.SSLContext | None:
    """Return the link's TLS context, or None without TLS. Raises ConfigError."""
    if not table.tls:
        if table.tls_ca_file is not None:
            raise ConfigError(f"{table_name}.tls_ca_file: needs tls = true")
        return None
    try:
        return ssl.create_default_context(cafile=table.tls_ca_file)
    except OSError as error:
        raise ConfigError(f"{table_name}.tls_ca_file: must be a readable file of PEM certificates") from error
