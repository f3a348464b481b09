"""Defines the connector's configuration file, and loads and validates it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from connectors.adapter import PartnerConfig
from connectors.adapters.africastalking import AfricasTalkingTable
from connectors.adapters.fspiop import FspiopTable
from connectors.adapters.iso20022 import Iso20022Table
from connectors.adapters.reloadly import ReloadlyTable
from connectors.adapters.vtpass import VtpassTable
from kibubu_client import TlsFiles
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import Address, Listen, Log, Nodes, OperatorTable, TlsPaths, Traces, host_and_port

PARTNERS_MAX = 32
_NAME = re.compile(r"[a-z][a-z0-9-]{0,19}")


class ConnectorListen(Listen, frozen=True):
    callbacks: Annotated[
        Address, "The address that takes providers' callbacks at `/callbacks/NAME`, in plain HTTP behind a proxy."
    ] = ""


class ConnectorFile(Table, frozen=True):
    nodes: Nodes
    listen: ConnectorListen
    tls: TlsPaths
    partners: Annotated[
        dict[str, AfricasTalkingTable | ReloadlyTable | VtpassTable | FspiopTable | Iso20022Table],
        Meta(min_length=1, max_length=PARTNERS_MAX, title=f"1 to {PARTNERS_MAX} tables"),
        "The partners that this connector serves, by their names in the `rails` document.",
    ]
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class ConnectorConfig:
    metrics_address: tuple[str, int]
    callbacks_address: tuple[str, int] | None
    tls: TlsFiles
    nodes: tuple[str, ...]
    partners: Mapping[str, PartnerConfig]


def load_config(path: Path) -> ConnectorConfig:
    """Return the validated configuration, with the secrets read from their files. Raises ConfigError."""
    with reading(path, ConnectorFile) as file:
        file.operator.apply()
        for name in file.partners:
            if not _NAME.fullmatch(name):
                raise ConfigError(f"partners: a name must match {_NAME.pattern}, is {name!r}")
        return ConnectorConfig(
            metrics_address=host_and_port(file.listen.metrics),
            callbacks_address=host_and_port(file.listen.callbacks) if file.listen.callbacks else None,
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            nodes=file.nodes,
            partners={name: PartnerConfig.load(name, table) for name, table in file.partners.items()},
        )
