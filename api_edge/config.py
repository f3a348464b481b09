"""Defines the API edge's configuration file and turns it into the settings of the process."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from ipaddress import ip_network
from pathlib import Path
from typing import Annotated, get_args

from msgspec import Meta, field

from api_edge.callback_addresses import AddressRules
from api_edge.dialects import discover
from api_edge.request import PUSH_EXPIRE_S_DEFAULT, EdgeSettings
from api_edge.sandbox import Behaviour, Sandbox
from kibubu_client import Client, TlsFiles
from kibubu_client.phones import currency_of_phone
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.certificates import Https, ServerContext, server_context
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import (
    Address,
    Listen,
    Log,
    Networks,
    Nodes,
    OperatorTable,
    Text,
    TlsPaths,
    Traces,
    host_and_port,
)

_Prefix = Annotated[str, Meta(pattern=r"\A(/[0-9A-Za-z_.-]+)+\Z", title="a path such as /v1.2/mm")]


class ApiListen(Listen, frozen=True):
    http: Annotated[Address, "The HTTP address for businesses."]


class Callbacks(Table, frozen=True, forbid_unknown_fields=True):
    only_hosts: Annotated[
        tuple[Text, ...], Meta(title="a list of hosts"), "If set, callbacks go to these hosts only."
    ] = ()


class Development(Table, frozen=True, forbid_unknown_fields=True):
    sandbox: Annotated[bool, "Serve the routes that the providers offer only in their sandboxes."] = False
    loopback_callbacks: Annotated[bool, "Allow callbacks to this machine, over plain HTTP."] = False


class SandboxTable(Table, frozen=True, forbid_unknown_fields=True):
    tls: Annotated[TlsPaths, "A certificate with the role operator."]
    pin: Annotated[str, Meta(pattern=r"\A[0-9]{4}\Z", title="4 digits"), "The PIN of all sandbox phones."]
    phones: Annotated[
        dict[str, Behaviour],
        Meta(title="a table of phone numbers"),
        f"The behaviour of each phone: {', '.join(get_args(Behaviour))}.",
    ]


class ApiFile(Table, frozen=True, forbid_unknown_fields=True):
    nodes: Nodes
    listen: ApiListen
    tls: TlsPaths
    trusted_proxies: Annotated[Networks, "The proxies whose X-Forwarded-For header is trusted."] = ()
    behind_tls: Annotated[
        bool, "Declares that a TLS proxy protects the businesses' requests, which contain secrets."
    ] = False
    https: Annotated[Https, "If set, `listen.http` serves HTTPS."] = Https()
    prefixes: Annotated[
        dict[str, Annotated[tuple[_Prefix, ...], Meta(title="a list of paths")]],
        Meta(title="a list of paths for each dialect"),
        "Additional path prefixes under which each API dialect is served.",
    ] = field(default_factory=dict)
    push_expire_s: Annotated[
        int, Meta(ge=30, le=3_600), "How many seconds a customer has to answer a Daraja STK push."
    ] = PUSH_EXPIRE_S_DEFAULT
    callbacks: Callbacks = Callbacks()
    development: Annotated[Development, "Features for development. Never enable them with real money."] = Development()
    sandbox: Annotated[
        SandboxTable | None, "Simulated phones that answer requests automatically. Needs `development.sandbox`."
    ] = None
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class ApiConfig:
    http_address: tuple[str, int]
    metrics_address: tuple[str, int]
    tls: TlsFiles
    nodes: tuple[str, ...]
    https: ServerContext | None
    settings: EdgeSettings


def load_config(path: Path) -> ApiConfig:
    """Read and validate the configuration file. Raises ConfigError if it is invalid."""
    with reading(path, ApiFile) as file:
        file.operator.apply()
        https = server_context(file.https)
        _check_exposure(file, ends_tls=https is not None)
        return ApiConfig(
            http_address=host_and_port(file.listen.http),
            metrics_address=host_and_port(file.listen.metrics),
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            nodes=file.nodes,
            https=https,
            settings=_settings(file),
        )


def _check_exposure(file: ApiFile, *, ends_tls: bool) -> None:
    is_local = is_loopback(host_and_port(file.listen.http)[0])
    if not (is_local or ends_tls or file.behind_tls):
        raise ConfigError(
            "listen.http: secrets would cross the network in the clear; set https.cert and https.key, or "
            "put a TLS proxy in front and set behind_tls = true"
        )
    if file.development.loopback_callbacks and (file.behind_tls or file.trusted_proxies or not is_local):
        raise ConfigError(
            "development.loopback_callbacks: anyone with an API key could call this machine's own "
            "services; remove the setting, or make listen.http a loopback address without a proxy"
        )


def _sandbox(file: ApiFile) -> Sandbox | None:
    table = file.sandbox
    if table is None:
        return None
    if not file.development.sandbox:
        raise ConfigError("sandbox: needs development.sandbox = true")
    if not all(map(currency_of_phone, table.phones)):
        raise ConfigError("sandbox.phones: each must be a mobile number, such as 254700000001")
    tls = TlsFiles(table.tls.ca, table.tls.cert, table.tls.key)
    return Sandbox(partial(Client, file.nodes, tls), table.pin, table.phones)


def _settings(file: ApiFile) -> EdgeSettings:
    if unknown := file.prefixes.keys() - discover().keys():
        raise ConfigError(f"prefixes.{min(unknown)}: unknown dialect; the dialects are {', '.join(discover())}")
    return EdgeSettings(
        callbacks=AddressRules(file.development.loopback_callbacks, file.callbacks.only_hosts),
        is_sandbox=file.development.sandbox,
        sandbox=_sandbox(file),
        trusted_proxies=tuple(map(ip_network, file.trusted_proxies)),
        prefixes=file.prefixes,
        push_expire_s=file.push_expire_s,
    )
