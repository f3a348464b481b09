"""Network addresses in configurations and requests: which are this machine's own, and whose an HTTP request is."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Any

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def is_within(networks: tuple[Network, ...], address: str) -> bool:
    """False for what is no address."""
    try:
        found = ipaddress.ip_address(address)
    except ValueError:
        return False
    mapped = getattr(found, "ipv4_mapped", None)
    return any((mapped or found) in network for network in networks)


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"


def caller_address(scope: Mapping[str, Any], trusted_proxies: tuple[Network, ...]) -> str:
    """Of an ASGI request. Anybody can write X-Forwarded-For, so it counts only as far as trusted proxies wrote it: each
    adds at the right from whom it had the request. "" = a proxy could not tell."""
    client = scope.get("client")
    address = str(client[0]) if client else ""
    if not trusted_proxies:
        return address
    forwarded = [one for name, value in scope["headers"] if name == b"x-forwarded-for" for one in value.split(b",")]
    while forwarded and is_within(trusted_proxies, address):
        address = _without_port(forwarded.pop().decode("latin-1").strip())
    return address


def _without_port(text: str) -> str:
    """Some proxies write 203.0.113.9:4711 or [2001:db8::1]:4711."""
    if text.startswith("["):
        return text[1:].partition("]")[0]
    return text.partition(":")[0] if text.count(":") == 1 else text
