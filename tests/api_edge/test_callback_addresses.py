"""The rules alone: nothing is resolved or called here."""

from __future__ import annotations

from api_edge.callback_addresses import NOT_PUBLIC, URL_CHARACTERS_MAX, AddressRules

PRODUCTION, DEVELOPMENT = AddressRules(), AddressRules(allow_loopback=True)
NOT_PUBLIC_IPS = (
    "10.1.2.3", "172.16.0.1", "192.168.1.1", "169.254.1.1", "100.64.0.1", "0.0.0.0", "192.0.0.192", "198.18.0.1",
    "224.0.0.1", "255.255.255.255", "::", "fe80::1", "fe80::1%eth0", "fc00::1", "fec0::1", "ff02::1", "::10.1.2.3",
    "::ffff:10.1.2.3", "::ffff:a9fe:101", "64:ff9b::a01:203", "2002:a01:203::", "2001::1", "2001:db8::1",
)  # fmt: skip


def url_of(ip: str) -> str:
    return f"https://[{ip}]/" if ":" in ip else f"https://{ip}/"


def test_what_is_not_public_is_refused_in_any_spelling_also_in_development() -> None:
    spellings = ("2130706433", "0x7f000001", "0x7f.0.0.0x1", "127.1", "0177.0.0.1", "10.1.2.3.", "%31%30.1.2.3")
    for rules in (PRODUCTION, DEVELOPMENT):
        for host in (*NOT_PUBLIC_IPS, *spellings, "intranet", "a.localhost", "db.INTERNAL."):
            assert (rules.problem(url_of(host)), rules.may_connect(host)) == (NOT_PUBLIC, False), host


def test_loopback_and_http_are_for_development_and_only_together() -> None:
    for host in ("127.0.0.1", "127.9.9.9", "[::1]", "LOCALHOST."):
        assert (PRODUCTION.problem(f"https://{host}/"), DEVELOPMENT.problem(f"http://{host}:81/")) == (NOT_PUBLIC, "")
    assert not any(map(PRODUCTION.may_connect, ("127.0.0.1", "::1", "::ffff:127.0.0.1")))
    assert DEVELOPMENT.problem("http://shop.example/") == "must begin with https://"


def test_public_addresses_pass() -> None:
    for ip in ("41.90.0.1", "2c0f:fe38::1"):
        assert (PRODUCTION.problem(url_of(ip)), PRODUCTION.may_connect(ip)) == ("", True)
    longest = "https://Shop.example:8443/a?b=%2F&c=".ljust(URL_CHARACTERS_MAX, "x")
    assert (PRODUCTION.problem(longest), "at most" in PRODUCTION.problem(longest + "x")) == ("", True)


def test_what_parsers_may_read_differently_is_refused() -> None:
    for url in (
        "", "shop.example", "ftp://shop.example/", "https://", "https://[", "https://shop.example:0/",
        "https://shop.example:65536/", "https://a@shop.example/", "https://shop.example\\.b.example/",
        "https://shop.example/\r\nX: y", " https://shop.example/", "https://①②⑦.0.0.1/",
    ):  # fmt: skip
        assert PRODUCTION.problem(url), url


def test_only_hosts_means_whole_names() -> None:
    rules, hosts = AddressRules(only_hosts=("Shop.example",)), ("shop.example.", "a.shop.example", "shop.example.b")
    assert [rules.may_resolve(host) for host in hosts] == [True, False, False]
