"""This module defines a gateway's table in the edge's configuration, and checks that the provider can pass its
guards.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_network
from typing import Annotated, Any

from msgspec import Meta

from kibubu_shared.process.addresses import is_loopback, is_within
from kibubu_shared.process.config import ConfigError, Table
from kibubu_shared.process.https import Issuers
from kibubu_shared.process.settings import Networks, OptionalPath, Text, between, secret_in
from ussd_edge.app import GatewaySettings
from ussd_edge.gateways import GATEWAYS
from ussd_edge.guard import Access
from ussd_edge.https import ClientIdentity
from ussd_edge.limits import (
    ANSWER_MS_LEAST,
    ANSWER_MS_MAX,
    ANSWER_MS_MOST,
    GATEWAY_STEPS_PER_SECOND_MAX,
    SCREEN_SEPTETS_MIN,
)
from ussd_edge.septets import SCREEN_SEPTETS_MAX

Rate = Annotated[int, between(1, 1_000_000)]
_ScreenSize = Annotated[int, between(SCREEN_SEPTETS_MIN, SCREEN_SEPTETS_MAX)]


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
        GATEWAY_STEPS_PER_SECOND_MAX
    )
    answer_ms_max: Annotated[
        int, between(ANSWER_MS_LEAST, ANSWER_MS_MOST), "How long this gateway waits for a response."
    ] = ANSWER_MS_MAX
    screen_septets_max: Annotated[
        _ScreenSize | None,
        Meta(title=f"{SCREEN_SEPTETS_MIN} to {SCREEN_SEPTETS_MAX}"),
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
        client=_client(key, table),
    )
    is_open, is_guarded = table.open is True, access != Access()
    if is_open == is_guarded:
        raise ConfigError(
            f"{key}: needs secret_file, hmac_key_file, allow or client_ca_file, or open = true and none of them"
        )
    return GatewaySettings(
        access, table.steps_per_second_max, table.answer_ms_max, table.screen_septets_max, table.repeats_requests
    )


def _client(key: str, table: GatewayTable) -> ClientIdentity | None:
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
