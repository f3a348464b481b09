"""Guards that could never be met are refused with the way out; what a proxy may meet still starts."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.process.config import ConfigError
from tests.ussd_edge.test_config import write
from ussd_edge.config import EdgeConfig, load_config
from ussd_edge.gateways import GATEWAYS

HTTPS = 'https = {cert = "node-both.crt", key = "node-both.key"}\n'
CERTIFICATE = 'client_ca_file = "ca.crt"\nclient_name = "gateway"\n'
SIGNED = '[gateways.hubtel]\nhmac_key_file = "secret"\n'
NALO = '[gateways.nalo]\nsecret_file = "secret"\n'


def edge_file(more: str, node: str = "127.0.0.1:0") -> str:
    return f"""
nodes = ["{node}"]
currency = "KES"
service_code = "*384*100#"
customer_care = "234"
listen = {{http = "127.0.0.1:0", metrics = "127.0.0.1:0"}}
tls = {{ca = "ca.crt", cert = "node-both.crt", key = "node-both.key"}}
sessions.key_file = "session.key"
{more}"""


def loaded(folder: Path, more: str) -> EdgeConfig:
    ensure_certificates(folder, [("node", "both")])
    (folder / "bytes").write_bytes(b"\xff" * 32)
    (folder / "bytes").chmod(0o600)
    return load_config(write(folder, edge_file(more)))


@pytest.mark.parametrize(
    ("more", "complaint"),
    [
        (HTTPS + SIGNED, "hubtel does not sign its calls; use secret_file with the callback /ussd/hubtel/SECRET"),
        (HTTPS + NALO + CERTIFICATE, "nalo presents no client certificate; use secret_file"),
        (HTTPS + NALO + 'allow = ["203.0.113.0/24"]', "set trusted_proxies"),
        (HTTPS + NALO.replace('"secret"', '"bytes"'), "gateways.nalo.secret_file: must hold text"),
        ("[gateways.mtn]\n" + CERTIFICATE, "set https.cert and https.key"),
        (NALO + 'client_ca_file = "ca.crt"', "needs both client_ca_file and client_name"),
        (NALO + 'client_name = "gateway"', "needs both client_ca_file and client_name"),
        (NALO + CERTIFICATE.replace("ca.crt", "secret"), "must hold certificates in PEM"),
        ('https.cert = "ca.crt"\n' + NALO, "https: needs both cert and key"),
        (HTTPS.replace("node-both.crt", "ca.crt") + NALO, "https: cert and key must be a pair"),
        (NALO + "screen_septets_max = 119", "gateways.nalo.screen_septets_max: must be 120 to 182"),
        (NALO + "screen_septets_max = 183", "gateways.nalo.screen_septets_max: must be 120 to 182"),
    ],
)
def test_what_cannot_work_is_refused(tmp_path: Path, more: str, complaint: str) -> None:
    with pytest.raises(ConfigError, match=re.escape(complaint)):
        loaded(tmp_path, more)


@pytest.mark.parametrize(
    ("more", "warnings"), [(SIGNED, 1), ('trusted_proxies = ["127.0.0.1"]\n' + HTTPS + SIGNED, 0), (HTTPS + NALO, 0)]
)
def test_what_a_provider_or_a_proxy_may_meet_starts(tmp_path: Path, more: str, warnings: int) -> None:
    assert len(loaded(tmp_path, more).unmet_guards) == warnings


@pytest.mark.parametrize("size", [120, 182])
def test_a_screens_size_can_be_set(tmp_path: Path, size: int) -> None:
    assert loaded(tmp_path, f"{NALO}screen_septets_max = {size}").settings.gateways["nalo"].screen_septets_max == size


def test_the_manual_says_what_each_provider_offers() -> None:
    page = (Path(__file__).parents[2] / "docs" / "operate" / "ussd.md").read_text(encoding="utf-8")
    for name, gateway in GATEWAYS.items():
        certificate = "by agreement" if gateway.shows_certificate else "no"
        assert f"| `{name}` | {gateway.screen_septets_max} | {certificate} |" in page
