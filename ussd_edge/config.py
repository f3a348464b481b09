"""The edge's configuration: what its file may hold, and what the process makes of it."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path
from typing import Annotated, Any

from msgspec import Meta

from kibubu_client import TlsFiles
from kibubu_client.currencies import CURRENCIES
from kibubu_process.addresses import is_loopback
from kibubu_process.config import ConfigError, Table, reading
from kibubu_process.settings import (
    Address,
    FilePath,
    Listen,
    Networks,
    Nodes,
    OptionalPath,
    Text,
    TlsPaths,
    Url,
    between,
    host_and_port,
    one_of,
    secret_in,
)
from ussd_edge.app import EdgeSettings, GatewaySettings
from ussd_edge.gateways import GATEWAYS
from ussd_edge.guard import Access
from ussd_edge.limits import (
    ANSWER_MS_LEAST,
    ANSWER_MS_MAX,
    ANSWER_MS_MOST,
    GATEWAY_STEPS_PER_SECOND_MAX,
    HANDSET_STEPS_PER_MINUTE_MAX,
    SCREEN_SEPTETS_MIN,
)
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import SCREEN_SEPTETS_MAX
from ussd_edge.sessions import SessionKeyError, load_key

_Rate = Annotated[int, between(1, 1_000_000)]


class EdgeListen(Listen, frozen=True):
    http: Annotated[Address, "for the gateways"]


class Sessions(Table, frozen=True):
    key_file: Annotated[FilePath, "32 random bytes, mode 0400; the same on all edges"]
    redis_url: Annotated[Url, "without it, sessions are kept in the process"] = ""


class Gateway(Table, frozen=True, forbid_unknown_fields=True):
    secret_file: Annotated[OptionalPath, "holds the secret that the gateway sends with every call"] = None
    hmac_key_file: Annotated[OptionalPath, "holds the key with which it signs every call"] = None
    allow: Annotated[Networks, 'where its calls may come from, as `["203.0.113.0/24"]`'] = ()
    open: Annotated[
        Any,  # whatever is not `true` leaves it closed
        Meta(title="true or false"),
        "anybody may call; a gateway has either this, or one or more of the three guards above",
    ] = False
    steps_per_second_max: Annotated[_Rate, "of all its phones together"] = GATEWAY_STEPS_PER_SECOND_MAX
    answer_ms_max: Annotated[
        int, between(ANSWER_MS_LEAST, ANSWER_MS_MOST), "how long this gateway waits for an answer"
    ] = ANSWER_MS_MAX
    screen_septets_max: Annotated[
        int, between(SCREEN_SEPTETS_MIN, SCREEN_SEPTETS_MAX), "characters on a screen; without it, the provider's own"
    ] = 0


class Development(Table, frozen=True):
    browser_phone: Annotated[bool, "serve the phone in the browser"] = False
    sms_file: Annotated[OptionalPath, "what the browser's phone shows as SMS"] = None


class EdgeFile(Table, frozen=True):
    nodes: Nodes
    currency: Annotated[str, one_of(CURRENCIES), "of the amounts in the menu"]
    service_code: Annotated[Text, "what customers dial"]
    listen: EdgeListen
    tls: TlsPaths
    sessions: Sessions
    gateways: Annotated[
        dict[str, Gateway],
        Meta(min_length=1, title="at least one table, as [gateways.africastalking]"),
        f"NAME is one of {', '.join(GATEWAYS)}",
    ]
    default_language: Annotated[str, one_of(LANGUAGES), "of the menu; a phone may choose another"] = "en"
    trusted_proxies: Annotated[Networks, "whose X-Forwarded-For says where a call comes from"] = ()
    behind_tls: Annotated[bool, "a TLS proxy or a VPN carries what gateways send, PINs included"] = False
    handset_steps_per_minute_max: Annotated[_Rate, "of one phone"] = HANDSET_STEPS_PER_MINUTE_MAX
    development: Annotated[Development, "for an edge that serves its own machine"] = Development()


@dataclass(frozen=True, slots=True)
class EdgeConfig:
    http_address: tuple[str, int]
    metrics_address: tuple[str, int]
    tls: TlsFiles
    nodes: tuple[str, ...]
    redis_url: str  # "" = the store embedded in the process
    settings: EdgeSettings
    takes_pins_in_clear: bool  # over a network, as far as the file says


def load_config(path: Path) -> EdgeConfig:
    """Raises ConfigError."""
    with reading(path, EdgeFile) as file:
        host, port = host_and_port(file.listen.http)
        settings = _settings(file)
        if file.behind_tls or file.trusted_proxies or not is_loopback(host):
            _check_guards(settings)
        return EdgeConfig(
            http_address=(host, port),
            metrics_address=host_and_port(file.listen.metrics),
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            nodes=file.nodes,
            settings=settings,
            redis_url=file.sessions.redis_url,
            takes_pins_in_clear=not (file.behind_tls or is_loopback(host)),
        )


def _check_guards(settings: EdgeSettings) -> None:
    """For an edge that other machines can reach, directly or through a proxy. Raises ConfigError."""
    for name, gateway in settings.gateways.items():
        if gateway.access == Access():
            raise ConfigError(
                f"gateways.{name}.open: whoever reaches this edge could speak for any phone; name a secret_file, "
                "hmac_key_file or allow instead, or let listen.http be a loopback address without a proxy"
            )
    if settings.browser_phone:
        raise ConfigError(
            "development.browser_phone: whoever reaches this edge could read anybody's SMS; leave [development] out, "
            "or let listen.http be a loopback address without a proxy"
        )


def _settings(file: EdgeFile) -> EdgeSettings:
    try:
        session_key = load_key(file.sessions.key_file)
    except SessionKeyError as error:
        raise ConfigError(f"sessions.key_file: {error}") from error
    return EdgeSettings(
        currency=file.currency,
        service_code=file.service_code,
        gateways={name: _gateway(name, gateway) for name, gateway in file.gateways.items()},
        session_key=session_key,
        default_language=file.default_language,
        browser_phone=file.development.browser_phone,
        sms_file=file.development.sms_file,
        trusted_proxies=tuple(map(ip_network, file.trusted_proxies)),
        handset_steps_per_minute_max=file.handset_steps_per_minute_max,
    )


def _gateway(name: str, gateway: Gateway) -> GatewaySettings:
    key = f"gateways.{name}"
    if name not in GATEWAYS:
        raise ConfigError(f"{key}: is none of {', '.join(GATEWAYS)}")
    access = Access(
        secret=secret_in(gateway.secret_file, f"{key}.secret_file"),
        hmac_key=secret_in(gateway.hmac_key_file, f"{key}.hmac_key_file"),
        networks=tuple(map(ip_network, gateway.allow)) or None,
    )
    is_open, is_guarded = gateway.open is True, access != Access()
    if is_open == is_guarded:
        raise ConfigError(f"{key}: needs secret_file, hmac_key_file or allow, or open = true and none of them")
    return GatewaySettings(access, gateway.steps_per_second_max, gateway.answer_ms_max, gateway.screen_septets_max)
