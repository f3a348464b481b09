"""Whose a request is, whoever writes what into its headers."""

from __future__ import annotations

from ipaddress import ip_network

import pytest

from kibubu_shared.process.addresses import caller_address, is_loopback

PROXIES = (ip_network("10.0.0.1"), ip_network("192.0.2.0/24"), ip_network("2001:db8::/64"))


@pytest.mark.parametrize(
    ("connection", "forwarded", "found"),
    [
        ("127.0.0.1", ["203.0.113.5"], "127.0.0.1"),  # nobody trusts it, so it may write what it likes
        ("10.0.0.2", ["203.0.113.5"], "10.0.0.2"),
        ("10.0.0.1", [], "10.0.0.1"),
        ("10.0.0.1", ["198.51.100.7"], "198.51.100.7"),
        ("10.0.0.1", ["203.0.113.5, 198.51.100.7"], "198.51.100.7"),  # the caller wrote the first one itself
        ("10.0.0.1", ["203.0.113.5", "198.51.100.7"], "198.51.100.7"),  # the same in two headers
        ("10.0.0.1", ["203.0.113.5, 198.51.100.7, 192.0.2.8"], "198.51.100.7"),
        ("::ffff:10.0.0.1", ["198.51.100.7:4711"], "198.51.100.7"),
        ("2001:db8::9", ["[2001:db8:1::7]:4711"], "2001:db8:1::7"),
        ("2001:db8::9", ["2001:db8:1::7"], "2001:db8:1::7"),
        ("10.0.0.1", ["192.0.2.9, 192.0.2.8"], "192.0.2.9"),  # a proxy asks for itself
        ("10.0.0.1", ["198.51.100.7, unknown"], "unknown"),  # which is in nobody's list
        ("10.0.0.1", [""], ""),
    ],
)
def test_only_trusted_proxies_say_who_calls(connection: str, forwarded: list[str], found: str) -> None:
    headers = [(b"x-forwarded-for", one.encode()) for one in forwarded]
    scope = {"client": (connection, 1), "headers": [(b"host", b"edge"), *headers]}
    assert caller_address(scope, PROXIES) == found
    assert caller_address(scope, ()) == connection


def test_a_request_without_an_address_is_nobody_s() -> None:
    assert caller_address({"client": None, "headers": [(b"x-forwarded-for", b"10.0.0.1")]}, PROXIES) == ""


def test_what_is_this_machine_s_own() -> None:
    assert [is_loopback(host) for host in ("127.0.0.1", "127.8.0.1", "::1", "[::1]", "localhost")] == [True] * 5
    assert [is_loopback(host) for host in ("0.0.0.0", "::", "10.0.0.1", "edge.example", "")] == [False] * 5
