"""The edge's configuration: every mistake names its key."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from redis.asyncio.connection import parse_url

from kibubu_shared.process.config import ConfigError
from ussd_edge.__main__ import report_settings
from ussd_edge.config import load_config
from ussd_edge.guard import Access
from ussd_edge.limits import ANSWER_MS_MAX
from ussd_edge.menu.layouts import RELEASED
from ussd_edge.redis_store import Replication

GOOD = """
nodes = ["127.0.0.1:1", "127.0.0.1:2"]
currency = "KES"
service_code = "*384*100#"
[listen]
http = "127.0.0.1:3"
metrics = "127.0.0.1:4"
[tls]
ca = "ca"
cert = "/etc/cert"
key = "key"
[sessions]
key_file = "session.key"
[gateways.africastalking]
secret_file = "secret"
[gateways.hubtel]
hmac_key_file = "secret"
allow = ["203.0.113.0/24", "2001:db8::1"]
steps_per_second_max = 7
answer_ms_max = 9000
[gateways.airtel]
open = true
"""


def write(folder: Path, text: str = GOOD) -> Path:
    for name, content, mode in (
        ("session.key", b"k" * 32, 0o400), ("secret", b"s3cret\n", 0o600), ("empty", b"", 0o600), ("bare", b"s", 0o644),
        ("short.key", b"k" * 31, 0o400), ("loose.key", b"k" * 32, 0o600),
    ):  # fmt: skip
        file = folder / name
        file.write_bytes(content)
        file.chmod(mode)
    path = folder / "edge.toml"
    path.write_text(text, encoding="utf-8")
    return path


def test_a_good_one(tmp_path: Path) -> None:
    config = load_config(write(tmp_path))
    assert (config.http_address, config.metrics_address) == (("127.0.0.1", 3), ("127.0.0.1", 4))
    assert (config.tls.ca, config.tls.cert) == (tmp_path / "ca", Path("/etc/cert"))
    assert (config.nodes, config.redis_url) == (("127.0.0.1:1", "127.0.0.1:2"), "")
    gateways = config.settings.gateways
    assert list(gateways) == ["africastalking", "hubtel", "airtel"]
    assert gateways["africastalking"].access == Access(secret=b"s3cret")
    assert gateways["hubtel"].access.hmac_key == b"s3cret"
    assert [str(network) for network in gateways["hubtel"].access.networks or ()] == [
        "203.0.113.0/24",
        "2001:db8::1/128",
    ]
    assert gateways["hubtel"].steps_per_second_max == 7
    assert [gateways[name].answer_ms_max for name in ("hubtel", "airtel")] == [9_000, ANSWER_MS_MAX]
    assert gateways["airtel"].access == Access()


def test_with_redis(tmp_path: Path) -> None:
    text = GOOD.replace("[sessions]", '[sessions]\nredis_url = "redis://127.0.0.1:6379/0"')
    assert load_config(write(tmp_path, text)).redis_url == "redis://127.0.0.1:6379/0"


@pytest.mark.parametrize(
    "url", ["redis://sessions/0", "rediss://edge@sessions:7/2?ssl_ca_certs=ca", "unix:///run/a@b.sock?db=1"]
)
def test_redis_password_comes_from_a_file(tmp_path: Path, url: str) -> None:
    text = GOOD.replace("[sessions]", f'[sessions]\nredis_url = "{url}"\nredis_password_file = "redis"')
    (tmp_path / "redis").touch(0o600)
    (tmp_path / "redis").write_text("p@ss:/%41?#\n")
    assert parse_url(load_config(write(tmp_path, text)).redis_url) == parse_url(url) | {"password": "p@ss:/%41?#"}


URL = '[sessions]\nredis_url = "redis://sessions/0"\n'
SENTINELS, CLUSTER = 'redis_sentinels = ["redis://one:26379"]\n', 'redis_cluster = ["two:6379"]\n'


@pytest.mark.parametrize(
    ("more", "replication"),
    [
        (SENTINELS, Replication(sentinel_urls=("redis://one:26379",))),
        (SENTINELS + 'redis_sentinel_password_file = "secret"', Replication(("redis://:s3cret@one:26379",))),
        (CLUSTER, Replication((), (("two", 6379),))),
    ],
)
def test_with_a_redis_that_fails_over(tmp_path: Path, more: str, replication: Replication) -> None:
    assert load_config(write(tmp_path, GOOD.replace("[sessions]", URL + more))).redis_replication == replication


MISTAKES = [
    ("[sessions]", '[sessions]\nredis_password_file = "secret"', "sessions.redis_url: missing"),
    ("[sessions]", URL + 'redis_sentinel_password_file = "secret"', "sessions.redis_sentinels: missing"),
    ("[sessions]", URL.replace("//", "//:p@") + 'redis_password_file = "secret"', "the URL also has a password"),
    ("[sessions]", URL + SENTINELS + CLUSTER, "sessions: takes redis_sentinels or redis_cluster, not both"),
    ("[sessions]", "[sessions]\n" + SENTINELS, "HOST is the Sentinels' name for the primary"),
    ("[sessions]", URL.replace("/0", "/1") + CLUSTER, "a Cluster has only database 0"),
    ("[sessions]", URL + SENTINELS.replace("redis://", ""), "sessions.redis_sentinels[0]: must be a URL that begins"),
    ('nodes = ["127.0.0.1:1", "127.0.0.1:2"]', "", "nodes: missing, must be a list"),
    ('nodes = ["127.0.0.1:1", "127.0.0.1:2"]', "nodes = []", "nodes: must be a list"),
    ('nodes = ["127.0.0.1:1", "127.0.0.1:2"]', "nodes = [1]", "nodes[0]: must be a text"),
    ('currency = "KES"', "currency = 404", "currency: must be the ISO"),
    ('currency = "KES"', 'currency = "TND"', "currency: must be the ISO"),
    ('service_code = "*384*100#"', 'service_code = ""', "service_code: must be a text"),
    ('http = "127.0.0.1:3"', 'http = "127.0.0.1"', "listen.http: must be host:port"),
    ('http = "127.0.0.1:3"', 'http = "127.0.0.1:65536"', "listen.http: must be host:port"),
    ('metrics = "127.0.0.1:4"', "", "listen.metrics: missing, must be host:port"),
    ('key = "key"', "", "tls.key: missing, must be a path"),
    ("[tls]", "[tls", "edge.toml"),
    ('currency = "KES"', 'currency = "KES"\ndevelopment = 5', "development: must be a table"),
    ("[tls]", "[development]\nbrowser_phone = 1\n[tls]", "development.browser_phone: must be true or false, is 1"),
    ('currency = "KES"', 'currency = "KES"\ndefault_language = "la"', "default_language: must be one of en, sw, fr,"),
    ('key_file = "session.key"', "", "sessions.key_file: missing, must be a path"),
    ('key_file = "session.key"', 'key_file = "none.key"', "sessions.key_file: "),
    ('key_file = "session.key"', 'key_file = "short.key"', "must hold 32 bytes, holds 31"),
    ('key_file = "session.key"', 'key_file = "loose.key"', "must have mode 0400, has 0600"),
    ('key_file = "session.key"', 'key_file = "session.key"\nredis_url = 5', "sessions.redis_url: must be a URL"),
    ('secret_file = "secret"', "", "gateways.africastalking: needs secret_file"),
    ('secret_file = "secret"', 'secret_file = "none"', "gateways.africastalking.secret_file: "),
    ('secret_file = "secret"', 'secret_file = "empty"', "must hold a secret and be inaccessible"),
    ('secret_file = "secret"', 'secret_file = "bare"', "must hold a secret and be inaccessible"),
    ('secret_file = "secret"', 'secret = "s3cret"', "gateways.africastalking.secret: unknown; there are secret_file"),
    ('secret_file = "secret"', 'secret_file = "secret"\nopen = true', "gateways.africastalking: needs secret_file"),
    (
        "[gateways.airtel]",
        "[gateways.telegraph]",
        "gateways.telegraph: unknown gateway; must be one of africastalking, ",
    ),
    ('"203.0.113.0/24"', '"203.0.113.1/24"', "gateways.hubtel.allow[0]: must be a network like"),
    ('currency = "KES"', 'currency = "KES"\ntrusted_proxies = []', "trusted_proxies: must be a list of networks"),
    ('currency = "KES"', 'currency = "KES"\nbehind_tls = 1', "behind_tls: must be true or false, is 1"),
    ("steps_per_second_max = 7", "steps_per_second_max = 0", "gateways.hubtel.steps_per_second_max: must be 1 to"),
    (
        'currency = "KES"',
        'currency = "KES"\nhandset_steps_per_minute_max = true',
        "handset_steps_per_minute_max: must be",
    ),
]


@pytest.mark.parametrize(("old", "new", "complaint"), MISTAKES)
def test_a_mistake_names_its_key(tmp_path: Path, old: str, new: str, complaint: str) -> None:
    assert old in GOOD
    path = write(tmp_path, GOOD.replace(old, new, 1))
    with pytest.raises(ConfigError) as caught:
        load_config(path)
    assert complaint in str(caught.value)


GUARDED = GOOD.partition("[gateways.airtel]")[0]
PHONE = "[development]\nbrowser_phone = true\n"
ELSEWHERE = ('http = "127.0.0.1:3"', 'http = "0.0.0.0:3"')


@pytest.mark.parametrize(
    "reached",
    [ELSEWHERE, ("currency", "behind_tls = true\ncurrency"), ("currency", 'trusted_proxies = ["127.0.0.1"]\ncurrency')],
)
def test_what_others_reach_is_guarded(tmp_path: Path, reached: tuple[str, str]) -> None:
    """By its own address, or through a proxy on this machine."""
    load_config(write(tmp_path, GOOD + PHONE))
    with pytest.raises(
        ConfigError, match=r"gateways\.airtel\.open: anybody .* set secret_file, hmac_key_file or allow"
    ):
        load_config(write(tmp_path, GOOD.replace(*reached)))
    with pytest.raises(ConfigError, match=r"development\.browser_phone: anybody .* remove \[development\]"):
        load_config(write(tmp_path, (GUARDED + PHONE).replace(*reached)))
    load_config(write(tmp_path, (GUARDED + PHONE.replace("true", "false")).replace(*reached)))


def test_pins_in_the_clear_are_told_and_not_refused(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Operators whose gateways are guarded listened so before the setting was there."""
    for text, in_clear in (
        (GUARDED, 0), (GUARDED.replace(*ELSEWHERE), 1), ("behind_tls = true" + GUARDED.replace(*ELSEWHERE), 0),
    ):  # fmt: skip
        registry = CollectorRegistry()
        caplog.clear()
        report_settings(load_config(write(tmp_path, text)), registry)
        assert registry.get_sample_value("kibubu_ussd_pins_in_clear_info") == in_clear
        assert caplog.text.count("and set behind_tls = true") == in_clear


def test_menu_that_does_not_fit_with_the_brand_is_refused(tmp_path: Path, as_operator: object) -> None:
    titles = "".join(
        f'menu.groups.{name}.title.fr = "{"P" * 30}"\n'
        for name in ("pay", "my_account", "other_transfers", "save_and_borrow")
    )
    text = f'languages = ["fr"]\nmenu_numbering = "standard"\n{titles}{GUARDED}'
    assert load_config(write(tmp_path, text)).settings.default_language == "fr"
    with pytest.raises(ConfigError, match=r"menu\.main: must fit"):
        load_config(write(tmp_path, f'operator.brand = "{"B" * 20}"\n{text}'))


def test_an_edge_without_a_number_to_call_starts_and_says_so(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    config = load_config(write(tmp_path, 'customer_care = "234"\nmenu_numbering = "withdraw_second"' + GUARDED))
    report_settings(config, CollectorRegistry())
    assert (config.settings.customer_care, config.settings.layout) == ("234", RELEASED["withdraw_second"])
    assert "customer_care" not in caplog.text
    report_settings(load_config(write(tmp_path, GUARDED)), CollectorRegistry())
    assert "customer_care" in caplog.text


def test_an_allow_list_that_nobody_fits_is_told(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A proxy on this machine calls for the gateway, and is not trusted yet."""
    trusting = 'trusted_proxies = ["127.0.0.1"]' + GUARDED
    for text, told in (
        (GUARDED, 1), (trusting, 0), (GUARDED.replace(*ELSEWHERE), 0), (GUARDED.replace("2001:db8::1", "::1"), 0),
    ):  # fmt: skip
        caplog.clear()
        report_settings(load_config(write(tmp_path, text)), CollectorRegistry())
        assert caplog.text.count("NOBODY CAN CALL AS hubtel") == told


def test_the_process_says_it_in_one_line(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "ussd_edge", "--config", str(tmp_path / "none.toml")],
        capture_output=True, text=True, timeout=60, check=False, cwd=Path(__file__).resolve().parents[2],
    )  # fmt: skip
    assert done.returncode == 2
    assert "none.toml" in done.stderr
    assert len(done.stderr.strip().splitlines()) == 1
