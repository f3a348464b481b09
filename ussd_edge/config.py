"""This module defines the edge's configuration file with each gateway's table, and loads and validates it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import quote

from msgspec import Meta
from redis.asyncio.connection import parse_url

from kibubu_client import TlsFiles
from kibubu_client.operator import current_operator
from kibubu_shared.process.addresses import is_loopback, is_within
from kibubu_shared.process.certificates import Https, Issuers, ServerContext, server_context
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import (
    IS_CURRENCY,
    Address,
    CustomerCare,
    FilePath,
    Listen,
    Log,
    Networks,
    Nodes,
    OperatorTable,
    OptionalPath,
    Text,
    TlsPaths,
    Traces,
    between,
    host_and_port,
    secret_in,
)
from ussd_edge import limits
from ussd_edge.app import EdgeSettings, GatewaySettings
from ussd_edge.gateways import GATEWAYS
from ussd_edge.guard import Access, ClientIdentity
from ussd_edge.menu_config import MenuSettings
from ussd_edge.redis_store import Replication
from ussd_edge.septets import SCREEN_SEPTETS_MAX
from ussd_edge.sessions import SessionKeyError, load_key

Rate = Annotated[int, between(1, 1_000_000)]
_ScreenSize = Annotated[int, between(limits.SCREEN_SEPTETS_MIN, SCREEN_SEPTETS_MAX)]


class GatewayTable(Table, frozen=True, forbid_unknown_fields=True):
    secret_file: Annotated[
        OptionalPath,
        "The file with the secret that each request must carry, in its path (`/ussd/NAME/SECRET`) or in a header.",
    ] = None
    hmac_key_file: Annotated[OptionalPath, "The file with the HMAC key with which your proxy signs each request."] = (
        None
    )
    allow: Annotated[Networks, 'The networks that requests may come from, such as `["203.0.113.0/24"]`.'] = ()
    client_ca_file: Annotated[
        OptionalPath, "The certificate authorities (PEM) that directly issue the gateway's client certificate."
    ] = None
    client_name: Annotated[Text, "The common name or DNS name required in the client certificate."] = ""
    open: Annotated[
        Any,  # any value other than `true` leaves it closed
        Meta(title="true or false"),
        "Accept requests without authentication. A gateway needs either this or at least one check above.",
    ] = False
    steps_per_second_max: Annotated[Rate, "The rate limit for all of this gateway's requests."] = (
        limits.GATEWAY_STEPS_PER_SECOND_MAX
    )
    answer_ms_max: Annotated[
        int, between(limits.ANSWER_MS_LEAST, limits.ANSWER_MS_MOST), "How long this gateway waits for a response."
    ] = limits.ANSWER_MS_MAX
    screen_septets_max: Annotated[
        _ScreenSize | None,
        Meta(title=f"{limits.SCREEN_SEPTETS_MIN} to {SCREEN_SEPTETS_MAX}"),
        "The number of characters on a screen. The default is [the provider's own](../operate/ussd.md#gateways).",
    ] = None
    repeats_requests: Annotated[
        bool, "Set it to false only if the provider never [repeats a request](../operate/ussd.md#retries)."
    ] = True


def gateway_settings(name: str, table: GatewayTable) -> GatewaySettings:
    """Return a gateway's validated settings. Raises ConfigError."""
    key = f"gateways.{name}"
    if name not in GATEWAYS:
        raise ConfigError(f"{key}: unknown gateway; must be one of {', '.join(GATEWAYS)}")
    access = Access(
        secret=secret_in(table.secret_file, f"{key}.secret_file"),
        hmac_key=secret_in(table.hmac_key_file, f"{key}.hmac_key_file"),
        networks=tuple(map(ip_network, table.allow)) or None,
        client=_client_identity(key, table),
    )
    is_open, is_guarded = table.open is True, access != Access()
    if is_open == is_guarded:
        raise ConfigError(
            f"{key}: needs secret_file, hmac_key_file, allow or client_ca_file, or open = true and none of them"
        )
    return GatewaySettings(
        access, table.steps_per_second_max, table.answer_ms_max, table.screen_septets_max, table.repeats_requests
    )


def _client_identity(key: str, table: GatewayTable) -> ClientIdentity | None:
    if (table.client_ca_file is None) != (not table.client_name):
        raise ConfigError(f"{key}: needs both client_ca_file and client_name, or neither")
    if table.client_ca_file is None:
        return None
    try:
        return ClientIdentity(Issuers(table.client_ca_file), table.client_name)
    except (OSError, ValueError) as error:
        raise ConfigError(f"{key}.client_ca_file: {table.client_ca_file}: must hold certificates in PEM") from error


def unmet_without_proxy(name: str, access: Access, listen_host: str) -> Iterator[str]:
    """Yield a message, with its remedy, for each guard that the provider cannot pass without a proxy."""
    key = f"gateways.{name}"
    way_out = (
        f"use secret_file with the callback /ussd/{name}/SECRET, or allow; if your own proxy does it, add "
        "the proxy to trusted_proxies"
    )
    if access.hmac_key:
        yield f"{key}.hmac_key_file: {name} does not sign its calls; {way_out}"
    if access.client is not None and not GATEWAYS[name].shows_certificate:
        yield f"{key}.client_ca_file: {name} presents no client certificate; {way_out}"
    if access.secret.decode(errors="ignore").encode() != access.secret:
        yield (
            f"{key}.secret_file: must hold text, because it is part of the callback URL; create one with "
            "`openssl rand -hex 24`"
        )
    networks = access.networks
    if networks and is_loopback(listen_host) and not any(is_within(networks, own) for own in ("127.0.0.1", "::1")):
        yield (
            f"NOBODY CAN CALL AS {name}: only this machine can reach listen.http, and {key}.allow does "
            'not include it. If a local proxy forwards the calls, set trusted_proxies = ["127.0.0.1"]'
        )


_RedisUrl = Annotated[
    str,
    Meta(title="a URL that begins with redis://, rediss:// or unix://", extra={"secret": True, "check": parse_url}),
]


class EdgeListen(Listen, frozen=True):
    http: Annotated[Address, "The HTTP address for USSD gateways."]


class Sessions(Table, frozen=True):
    key_file: Annotated[FilePath, "The session key: 32 random bytes, mode 0400, the same on all edges."]
    redis_url: Annotated[
        _RedisUrl, "The Redis that stores sessions. Without it, they are kept in the process's memory."
    ] = ""
    redis_password_file: Annotated[OptionalPath, "The file with the password for `redis_url`."] = None
    redis_sentinels: Annotated[
        tuple[_RedisUrl, ...],
        Meta(title="a list of URLs", extra={"secret": True}),
        "The Redis Sentinels. The host in `redis_url` is then their name for the primary.",
    ] = ()
    redis_sentinel_password_file: Annotated[OptionalPath, "The file with the password for the Sentinels."] = None
    redis_cluster: Annotated[
        tuple[Address, ...],
        Meta(title="a list of host:port"),
        "Further nodes of the Redis Cluster that `redis_url` belongs to.",
    ] = ()


class Development(Table, frozen=True):
    browser_phone: Annotated[bool, "Serve the simulated phone for browsers."] = False
    sms_file: Annotated[OptionalPath, "The file whose SMS messages the simulated phone shows."] = None
    phones: Annotated[
        tuple[Text, ...],
        Meta(title="a list of phone numbers"),
        "The simulated phone's numbers of two customers, an agent, a shop and a newcomer, if not Kenya's.",
    ] = ()


class EdgeFile(MenuSettings, frozen=True):
    nodes: Nodes
    currency: Annotated[str, IS_CURRENCY, "The currency of amounts in the menu."]
    service_code: Annotated[Text, "The USSD code that customers dial."]
    listen: EdgeListen
    tls: TlsPaths
    sessions: Sessions
    gateways: Annotated[
        dict[str, GatewayTable],
        Meta(min_length=1, title="at least one table, such as [gateways.africastalking]"),
        f"One table for each gateway. NAME is one of {', '.join(GATEWAYS)}.",
    ]
    customer_care: CustomerCare = ""
    trusted_proxies: Annotated[Networks, "The proxies whose X-Forwarded-For header is trusted."] = ()
    behind_tls: Annotated[
        bool, "Declares that a TLS proxy or a VPN protects the gateways' requests, which contain PINs."
    ] = False
    handset_steps_per_minute_max: Annotated[Rate, "The rate limit for one phone's requests."] = (
        limits.HANDSET_STEPS_PER_MINUTE_MAX
    )
    refuse_dialled_pin: Annotated[
        bool,
        "Refuse a PIN in a session's first request, even from gateways that send all inputs. All edges must share "
        "one session store.",
    ] = False
    workers: Annotated[
        int,
        Meta(ge=1, le=limits.WORKERS_MAX, title=f"1 to {limits.WORKERS_MAX}"),
        "The number of processes on this port. More than one needs Redis.",
    ] = 1
    https: Annotated[Https, "If set, `listen.http` serves HTTPS."] = Https()
    development: Annotated[Development, "Features for an edge that serves only its own machine."] = Development()
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class EdgeConfig:
    http_address: tuple[str, int]
    metrics_address: tuple[str, int]
    tls: TlsFiles
    nodes: tuple[str, ...]
    redis_url: str  # "" means the embedded session store
    settings: EdgeSettings
    takes_pins_in_clear: bool  # the configuration suggests that PINs cross a network without TLS
    redis_replication: Replication | None
    https: ServerContext | None
    unmet_guards: tuple[str, ...]  # guards that a provider can pass only through a proxy
    workers: int = 1


def load_config(path: Path) -> EdgeConfig:
    """Return the validated configuration. Raises ConfigError."""
    with reading(path, EdgeFile) as file:
        file.operator.apply()
        host, port = host_and_port(file.listen.http)
        settings = _settings(file)
        if file.behind_tls or file.trusted_proxies or not is_loopback(host):
            _check_guards(settings)
        if file.workers > 1 and not file.sessions.redis_url:
            raise ConfigError(
                "workers: several processes need sessions.redis_url, because any of them may get any step"
            )
        https = _https(file.https, settings)
        return EdgeConfig(
            http_address=(host, port),
            metrics_address=host_and_port(file.listen.metrics),
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            nodes=file.nodes,
            settings=settings,
            redis_url=_redis_url(file.sessions),
            takes_pins_in_clear=not (https or file.behind_tls or is_loopback(host)),
            redis_replication=_replication(file.sessions),
            https=https,
            unmet_guards=_unmet_guards(settings, host, ends_tls=https is not None),
            workers=file.workers,
        )


def _check_guards(settings: EdgeSettings) -> None:
    """Raise ConfigError if a setting is unsafe on an edge that other machines can reach, directly or through a
    proxy.
    """
    for name, gateway in settings.gateways.items():
        if gateway.access == Access():
            raise ConfigError(
                f"gateways.{name}.open: anybody who can reach this edge could impersonate any phone; set "
                "secret_file, hmac_key_file or allow instead, or make listen.http a loopback address "
                "without a proxy"
            )
    if settings.browser_phone:
        raise ConfigError(
            "development.browser_phone: anybody who can reach this edge could read every customer's SMS; "
            "remove [development], or make listen.http a loopback address without a proxy"
        )


def _settings(file: EdgeFile) -> EdgeSettings:
    try:
        session_key = load_key(file.sessions.key_file)
    except SessionKeyError as error:
        raise ConfigError(f"sessions.key_file: {error}") from error
    return EdgeSettings(
        currency=file.currency,
        service_code=file.service_code,
        gateways={name: gateway_settings(name, gateway) for name, gateway in file.gateways.items()},
        session_key=session_key,
        default_language=file.first_language,
        customer_care=file.customer_care,
        layout=file.layout(current_operator().brand),
        refuse_dialled_pin=file.refuse_dialled_pin,
        browser_phone=file.development.browser_phone,
        demo_phones=file.development.phones,
        sms_file=file.development.sms_file,
        trusted_proxies=tuple(map(ip_network, file.trusted_proxies)),
        handset_steps_per_minute_max=file.handset_steps_per_minute_max,
    )


def _https(table: Https, settings: EdgeSettings) -> ServerContext | None:
    clients = {name: one.access.client for name, one in settings.gateways.items() if one.access.client is not None}
    context = server_context(table, [one.issuers for one in clients.values()])
    if context is None and clients:
        raise ConfigError(
            f"gateways.{min(clients)}.client_ca_file: the edge sees a certificate only if it terminates "
            "TLS itself; set https.cert and https.key, or let your proxy check the certificate and add "
            "the secret of secret_file"
        )
    return context


def _unmet_guards(settings: EdgeSettings, host: str, *, ends_tls: bool) -> tuple[str, ...]:
    """Return the guards that providers cannot pass without a proxy.

    Raises ConfigError if the edge terminates TLS, because providers then call it directly. With plain HTTP, a proxy
    that the file does not name may pass the guards.
    """
    gateways = {} if settings.trusted_proxies else settings.gateways
    unmet = tuple(why for name, one in gateways.items() for why in unmet_without_proxy(name, one.access, host))
    if unmet and ends_tls:
        raise ConfigError(unmet[0])
    return unmet


def _redis_url(sessions: Sessions) -> str:
    if sessions.redis_password_file and not sessions.redis_url:
        raise ConfigError("sessions.redis_url: missing, and sessions.redis_password_file needs it")
    return _with_password(sessions.redis_url, sessions.redis_password_file, "sessions.redis_password_file")


def _with_password(url: str, file: Path | None, key: str) -> str:
    """Return the URL with the password from the file, if the setting `key` names one."""
    if file is None:
        return url
    parts = parse_url(url)
    if parts.get("password"):
        raise ConfigError(f"{key}: the URL also has a password; remove it from the URL")
    scheme, _, rest = url.partition("://")
    place = rest.partition("@")[2] if "@" in rest.partition("/")[0] else rest
    return f"{scheme}://{quote(parts.get('username', ''), safe='')}:{quote(secret_in(file, key), safe='')}@{place}"


def _replication(sessions: Sessions) -> Replication | None:
    password_file, key = sessions.redis_sentinel_password_file, "sessions.redis_sentinel_password_file"
    if password_file and not sessions.redis_sentinels:
        raise ConfigError(f"sessions.redis_sentinels: missing, and {key} needs it")
    if not (sessions.redis_sentinels or sessions.redis_cluster):
        return None
    if sessions.redis_sentinels and sessions.redis_cluster:
        raise ConfigError("sessions: takes redis_sentinels or redis_cluster, not both")
    if not (sessions.redis_url and parse_url(sessions.redis_url).get("host")):
        host = "the Sentinels' name for the primary" if sessions.redis_sentinels else "a node of the Cluster"
        raise ConfigError(f"sessions.redis_url: must be redis://HOST or rediss://HOST, where HOST is {host}")
    if sessions.redis_cluster and parse_url(sessions.redis_url).get("db"):
        raise ConfigError("sessions.redis_url: a Cluster has only database 0")
    sentinels = tuple(_with_password(url, password_file, key) for url in sessions.redis_sentinels)
    return Replication(sentinels, tuple(map(host_and_port, sessions.redis_cluster)))
