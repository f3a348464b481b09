"""Classifies network addresses, and finds the client address of an HTTP request behind trusted proxies."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Any

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def is_within(networks: tuple[Network, ...], address: str) -> bool:
    """Return whether `address` is in one of the networks. Text that is not an IP address gives False."""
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
    """Return the client address of an ASGI request, or "" if a proxy did not supply it.

    Anybody can send X-Forwarded-For. Each proxy appends the address from which it received the request, so entries are
    read from the right, and only while they were written by trusted proxies.
    """
    client = scope.get("client")
    address = str(client[0]) if client else ""
    if not trusted_proxies:
        return address
    forwarded = [one for name, value in scope["headers"] if name == b"x-forwarded-for" for one in value.split(b",")]
    while forwarded and is_within(trusted_proxies, address):
        address = _without_port(forwarded.pop().decode("latin-1").strip())
    return address


def _without_port(text: str) -> str:
    """Remove the port from an address such as 203.0.113.9:4711 or [2001:db8::1]:4711, which some proxies send."""
    if text.startswith("["):
        return text[1:].partition("]")[0]
    return text.partition(":")[0] if text.count(":") == 1 else text
