"""Decides which URLs an edge may send callbacks to, to prevent server-side request forgery.

Businesses choose the URLs, and must not be able to reach the operator's network through them. This module resolves no
names and opens no sockets.
"""

from __future__ import annotations

import re
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit

from msgspec import Struct

URL_CHARACTERS_MAX = 2_048
_VISIBLE = re.compile(r"[!-\[\]-~]+")  # no backslash: parsers disagree about where the host ends then
# The last label begins with a letter, or resolvers would read 2130706433, 0x7f.1 and 127.1 as numbers.
_NAME = re.compile(r"(?:[a-z0-9_-]{1,63}\.)+[a-z][a-z0-9-]{0,62}")
_PRIVATE_ENDINGS = (".localhost", ".local", ".internal", ".home.arpa")
_UNICAST_V6 = ip_network("2000::/3")  # mapped, compatible and NAT64 forms of IPv4 lie outside it
# Some Python versions treat these networks as public. 6to4 and Teredo addresses embed an IPv4 address.
_SPECIAL = tuple(map(ip_network, ("192.0.0.0/24", "192.88.99.0/24", "2001::/23", "2002::/16", "3fff::/20")))
NOT_PUBLIC = "must be a public address, not a private, loopback or link-local one"


class AddressRules(Struct, frozen=True, forbid_unknown_fields=True):
    allow_loopback: bool = False  # for development; loopback URLs may use plain HTTP
    only_hosts: tuple[str, ...] = ()  # empty = any host

    def problem(self, url: str) -> str:
        """Return the rule that the URL breaks, or "". The host's IP addresses are checked later, on each connection."""
        if len(url) > URL_CHARACTERS_MAX:
            return f"must have at most {URL_CHARACTERS_MAX} characters"
        try:
            parts = urlsplit(url)
            host, port = (parts.hostname or "").removesuffix("."), parts.port
        except ValueError:
            host, port = "", 0
        if not host or port == 0 or not _VISIBLE.fullmatch(url):
            return "must be a URL in ASCII, such as https://shop.example/paid"
        if "@" in parts.netloc:
            return "must not contain a user name or password"
        address = ip_literal("127.0.0.1" if host == "localhost" else host)
        if not (self._allows(address) if address is not None else _is_public_name(host)):
            return NOT_PUBLIC
        schemes = ("https", "http") if address is not None and address.is_loopback else ("https",)
        return "" if parts.scheme in schemes else "must begin with https://"

    def may_resolve(self, host: str) -> bool:
        return not self.only_hosts or _plain(host) in map(_plain, self.only_hosts)

    def may_connect(self, ip: str) -> bool:
        address = ip_literal(ip)
        return address is not None and self._allows(address)

    def _allows(self, address: IPv4Address | IPv6Address) -> bool:
        if address.is_loopback:
            return self.allow_loopback
        if isinstance(address, IPv6Address) and (address not in _UNICAST_V6 or address.scope_id):
            return False
        return address.is_global and not address.is_multicast and not any(address in one for one in _SPECIAL)


def ip_literal(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None


def _is_public_name(host: str) -> bool:
    return bool(_NAME.fullmatch(host)) and not host.endswith(_PRIVATE_ENDINGS)


def _plain(host: str) -> str:
    return host.lower().removesuffix(".")
