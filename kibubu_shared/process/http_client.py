"""Opens the connection pools for outgoing HTTP calls to gateways and providers."""

from __future__ import annotations

import os
import ssl
from collections.abc import Mapping
from functools import cache
from urllib.request import getproxies, proxy_bypass

import aiohttp
import certifi
from yarl import URL

_IDLE_S = 5.0  # an idle connection is closed early, so that the server does not close it during a request


def open_session(
    url: URL, headers: Mapping[str, str], *, timeout_s: float, connections: int, follows_proxy: bool,
    tls: ssl.SSLContext | None = None,
) -> aiohttp.ClientSession:  # fmt: skip
    """A connection pool for requests to `url`. The timeout applies to connecting, and to each read."""
    return aiohttp.ClientSession(
        headers=headers,
        timeout=aiohttp.ClientTimeout(sock_connect=timeout_s, sock_read=timeout_s),
        connector=aiohttp.TCPConnector(limit=connections, keepalive_timeout=_IDLE_S, ssl=tls or shared_context()),
        cookie_jar=aiohttp.DummyCookieJar(),
        proxy=proxy_for(url) if follows_proxy else None,
    )


def tls_context() -> ssl.SSLContext:
    """Trusts the certificate authorities of SSL_CERT_FILE, else those of SSL_CERT_DIR, else Mozilla's."""
    file, folder = os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR")
    if folder and not file:
        return ssl.create_default_context(capath=folder)
    return ssl.create_default_context(cafile=file or certifi.where())


@cache
def shared_context() -> ssl.SSLContext:
    """Return the context of all pools that have none of their own. Reading the certificate authorities is slow."""
    return tls_context()


def proxy_for(url: URL) -> str | None:
    """Return the environment's proxy.

    It is looked up once, because aiohttp would do so in a thread for each message.
    """
    proxies = {} if proxy_bypass(url.host or "") else getproxies()
    proxy = proxies.get(url.scheme) or proxies.get("all")
    return f"http://{proxy}" if proxy and "://" not in proxy else proxy
