"""The review page's configuration: what its file may hold, and what the process makes of it."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from kibubu_client import TlsFiles
from kibubu_process.addresses import is_loopback
from kibubu_process.config import ConfigError, Table, reading
from kibubu_process.settings import (
    Address,
    FilePath,
    Listen,
    Log,
    Nodes,
    TlsPaths,
    Traces,
    host_and_port,
)


class PageListen(Listen, frozen=True):
    http: Annotated[Address, "for browsers; a loopback address, unless `behind_tls`"]


class PageFile(Table, frozen=True):
    nodes: Nodes
    analysts_file: Annotated[FilePath, "who may log in; `kibubu fraud analyst` writes it"]
    listen: PageListen
    tls: TlsPaths
    behind_tls: Annotated[bool, "a TLS proxy stands before the page; cookies are then sent over TLS alone"] = False
    host_names: Annotated[tuple[str, ...], Meta(title="a list of texts"), "as browsers call the proxy"] = ()
    log: Log = Log()
    traces: Traces = Traces()


@dataclass(frozen=True, slots=True)
class PageConfig:
    http_address: tuple[str, int]
    metrics_address: tuple[str, int]
    tls: TlsFiles
    nodes: tuple[str, ...]
    analysts_file: Path
    host_names: tuple[str, ...]  # as browsers call this server: its address, and what a proxy before it is called
    behind_tls: bool  # cookies are then sent over TLS alone


def load_config(path: Path) -> PageConfig:
    """Raises ConfigError."""
    with reading(path, PageFile) as file:
        host, port = host_and_port(file.listen.http)
        if not file.behind_tls and not is_loopback(host):
            raise ConfigError(
                "listen.http: must be a loopback address, or behind_tls = true with a TLS proxy before it: tokens and "
                "cookies must not cross a network in the clear"
            )
        return PageConfig(
            http_address=(host, port),
            metrics_address=host_and_port(file.listen.metrics),
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            nodes=file.nodes,
            analysts_file=file.analysts_file,
            host_names=(f"{host}:{port}", *file.host_names),
            behind_tls=file.behind_tls,
        )
