"""Defines the setting types and tables that several processes share, and the digest by which a node reports one.

Every process's configuration file and the command's cluster.toml accept the `[operator]` table.
"""

from __future__ import annotations

import hashlib
import ipaddress
import re
import stat
from collections.abc import Collection
from pathlib import Path
from typing import Annotated

from msgspec import Meta, field

from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE, OperatorError, operator_of, use_operator
from kibubu_shared.process.config import ConfigError, Table, reading

PORT_MAX = 65_535
TRACED_ONE_IN_MAX = 1_000_000


def between(low: int, high: int) -> Meta:
    return Meta(ge=low, le=high, title=f"{low} to {high}")


def one_of(names: Collection[str]) -> Meta:
    return Meta(pattern=rf"\A({'|'.join(map(re.escape, names))})\Z", title=f"one of {', '.join(names)}")


def host_and_port(address: str) -> tuple[str, int]:
    """Split `host:port` into its two parts. Raise ValueError if the address is malformed."""
    host, _, port = address.rpartition(":")
    if not (host and port.isascii() and port.isdecimal() and int(port) <= PORT_MAX):
        raise ValueError(f"{address!r} is not host:port")
    return host, int(port)


def secret_in(file: Path | None, key: str) -> bytes:
    """Return the secret in the file that the setting `key` names, or b"" if it names no file.

    Raise ConfigError if the file is unreadable, empty or accessible to other users.
    """
    if file is None:
        return b""
    try:
        secret, mode = file.read_bytes().strip(), file.stat().st_mode
    except OSError as error:
        raise ConfigError(f"{key}: {file}: {error.strerror}") from error
    if not secret or stat.S_IMODE(mode) & 0o077:
        raise ConfigError(f"{key}: {file}: must hold a secret and be inaccessible to other users (chmod 600)")
    return secret


def _not_empty(name: str) -> None:
    if not name:
        raise ValueError("the path is empty")


# secret, because somebody may enter a password instead of its file
_PATH = Meta(title="a path", extra={"check": _not_empty, "secret": True})
_Network = Annotated[str, Meta(title="a network like 203.0.113.0/24", extra={"check": ipaddress.ip_network})]
IS_CURRENCY = Meta(title=CURRENCY_RULE, extra={"check": list(CURRENCIES).index})

Text = Annotated[str, Meta(min_length=1)]
Url = Annotated[str, Meta(min_length=1, extra={"secret": True})]  # it may hold a password
FilePath = Annotated[Path, _PATH]
OptionalPath = Annotated[Path | None, _PATH]
Address = Annotated[str, Meta(title="host:port", extra={"check": host_and_port})]
Networks = Annotated[tuple[_Network, ...], Meta(min_length=1, title="a list of networks, at least one")]
CustomerCare = Annotated[
    str,
    Meta(pattern=r"\A\+?[0-9]{3,13}\Z", title="a phone number of 3 to 13 digits"),
    "The phone number that customers are asked to call. Without it, they are referred to an agent.",
]
Nodes = Annotated[
    tuple[str, ...],
    Meta(min_length=1, title="a list of texts, at least one"),
    "The `listen.api` address of every node.",
]


class Listen(Table, frozen=True):
    metrics: Annotated[Address, "The address that serves Prometheus metrics."]


class TlsPaths(Table, frozen=True):
    ca: Annotated[FilePath, "The certificate of the cluster's certificate authority."]
    cert: Annotated[FilePath, "This process's certificate, which states its role."]
    key: Annotated[FilePath, "The private key of that certificate."]


class Log(Table, frozen=True, forbid_unknown_fields=True):
    format: Annotated[str, one_of(("text", "json")), "The format of log lines on stderr."] = "text"
    payments: Annotated[bool, "Log a line with the ID of each payment, in edges, nodes and sidecars."] = False


class Traces(Table, frozen=True, forbid_unknown_fields=True):
    url: Annotated[
        str,
        Meta(pattern=r"\Ahttps?://[^\s/]\S*\Z", title="an http or https URL", extra={"secret": True}),
        "The OTLP/HTTP collector to which edges, nodes and sidecars send traces.",
    ] = ""
    one_in: Annotated[
        int, between(1, TRACED_ONE_IN_MAX), "Trace one in this many payments. Use the same value everywhere."
    ] = 100


class OperatorTable(Table, frozen=True, forbid_unknown_fields=True):
    brand: Annotated[str, "The name that customers and staff see. The default is Kibubu."] = ""
    country: Annotated[
        str, "The ISO 3166 code of the country whose phone numbers and number format apply. By default, the currency's."
    ] = ""
    currency: Annotated[str, "The ISO 4217 code of the home currency. By default, the country's."] = ""
    time_zone: Annotated[
        str, "A zone without daylight saving time, or an offset such as `UTC+02:00`. By default, the country's."
    ] = ""
    reference_amounts: Annotated[
        dict[str, int],
        "For each currency, the whole units that are worth about USD 8, as in `{ETB = 1200}`. All default amounts are"
        " scaled by it.",
    ] = field(default_factory=dict)

    def apply(self) -> None:
        """Make this the operator of the process, unless the table is empty. Raise ConfigError if it is invalid."""
        try:
            if self != OperatorTable():
                use_operator(
                    operator_of(self.brand, self.country, self.currency, self.time_zone, self.reference_amounts)
                )
        except OperatorError as error:
            raise ConfigError(f"operator.{error}") from None


class _AnyFile(Table, frozen=True):
    operator: OperatorTable = OperatorTable()


def apply_operator_in(path: Path) -> None:
    """Apply the `[operator]` table of another process's configuration file. Raise ConfigError if it is invalid."""
    with reading(path, _AnyFile) as file:
        file.operator.apply()


def setting_digest(value: object) -> str:
    return hashlib.blake2b(repr(value).encode(), digest_size=4).hexdigest()
