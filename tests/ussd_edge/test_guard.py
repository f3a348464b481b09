"""Who may call as a gateway, and how often."""

from __future__ import annotations

import ipaddress
from pathlib import Path

import httpx
import pytest
from prometheus_client import CollectorRegistry, generate_latest

from kibubu_shared.process.rates import RateLimit
from tests.ussd_edge.edge import OPEN, PIN, Node, counted, running_edge
from tests.ussd_edge.wires import WIRES, AfricasTalking, Airtel, Arkesel, Mtn, Safaricom, Wire
from ussd_edge.app import GatewaySettings
from ussd_edge.gateways.interface import HttpCall
from ussd_edge.guard import Access, signature


async def status(client: httpx.AsyncClient, wire: Wire, **headers: str) -> int:
    method, path, content = wire.begin()
    return (await client.request(method, path, headers=headers, **content)).status_code


async def test_each_gateway_shows_its_secret_in_its_own_place(node: Node, tmp_path: Path) -> None:
    gateways = {
        name: GatewaySettings(Access(secret=secret))
        for name, secret in (("arkesel", b"one"), ("mtn", b"two"), ("airtel", b"u:p"), ("africastalking", b"four"))
    }
    registry = CollectorRegistry()
    async with running_edge(tmp_path, node, gateways=gateways, registry=registry) as (_, client):
        own = "x-kibubu-gateway-secret"
        assert await status(client, Arkesel(), **{own: "one"}) == 200
        assert await status(client, Mtn(), **{"x-api-key": "two"}) == 200
        assert await status(client, Airtel()) == 200
        assert counted(registry) == {"continue": 1.0}
        for wire, headers in (
            (Arkesel(), {}), (Arkesel(), {own: "two"}), (Arkesel(), {own: ""}), (Arkesel(), {"x-api-key": "one"}),
            (Mtn(), {own: "two"}), (Mtn(), {"x-api-key": "tw"}), (AfricasTalking(), {own: "one"}),
        ):  # fmt: skip
            assert await status(client, wire, **headers) == 403
        assert (await client.get("/ussd/airtel?userid=u&password=q&SessionID=s&MSISDN=254712000001")).status_code == 403
        assert (await client.get("/ussd/airtel?%ff")).status_code == 403
        assert await status(client, Safaricom()) == 404  # not configured, so not there


@pytest.mark.parametrize("wire", WIRES)
async def test_every_gateway_can_have_its_secret_in_the_path(
    node: Node, tmp_path: Path, registry: CollectorRegistry, caplog: pytest.LogCaptureFixture, wire: type[Wire]
) -> None:
    gateways = dict.fromkeys(OPEN, GatewaySettings(Access(secret=b"s3cret/+=")))
    caplog.set_level("DEBUG", "kibubu")
    async with running_edge(tmp_path, node, gateways=gateways, registry=registry) as (_, client):
        for wrong in ("", "s3cret", "s3cret/+=x", "S3CRET/+=", "x/s3cret/+=", "%ff"):
            assert await status(client, wire(secret=wrong)) == 403
        shown = await wire(secret="s3cret%2F%2B%3D").journey(client, "1", "0712000002", "500", PIN)
    assert shown.text.startswith("Sent")
    log = "".join(record.getMessage() for record in caplog.records if record.name.startswith("kibubu"))
    assert log.count("/ussd/NAME/SECRET") == 1
    assert "s3cret" not in log + generate_latest(registry).decode() + repr(gateways)


async def test_a_signature_covers_all_that_is_sent(node: Node, tmp_path: Path) -> None:
    key = b"hmac key"
    gateways = {name: GatewaySettings(Access(hmac_key=key)) for name in ("africastalking", "safaricom")}
    async with running_edge(tmp_path, node, gateways=gateways) as (_, client):

        async def send(method: str, path: str, query: bytes, body: bytes, signed: bytes) -> int:
            url = f"/ussd/{path}" + (f"?{query.decode()}" if query else "")
            headers = {"x-kibubu-signature": signed.decode()}
            return (await client.request(method, url, content=body, headers=headers)).status_code

        body = b"sessionId=s1&serviceCode=*384*100%23&phoneNumber=%2B254712000001&text="
        right = signature(key, "africastalking", HttpCall("POST", "", b"", {}, body))
        assert await send("POST", "africastalking", b"", body, right) == 200
        assert await send("POST", "africastalking", b"", body, right.upper()) == 200
        assert await send("POST", "africastalking", b"", body + b"1", right) == 403
        assert await send("POST", "africastalking/events", b"", body, right) == 403
        assert await send("POST", "africastalking", b"", body, b"") == 403
        query = b"ORIG=254712000001&DEST=384&SESSION_ID=s1&USSD_PARAMS=100"
        right = signature(key, "safaricom", HttpCall("GET", "", query, {}, b""))
        assert await send("GET", "safaricom", query, b"", right) == 200
        assert await send("GET", "safaricom", query + b"*1", b"", right) == 403


@pytest.mark.parametrize(
    ("address", "code"),
    [
        ("203.0.113.9", 200), ("203.0.114.9", 403), ("2001:db8::1", 200), ("2001:db8::2", 403),
        ("::ffff:203.0.113.9", 200), ("", 403), ("unix", 403),
    ],
)  # fmt: skip
async def test_only_addresses_of_the_list(node: Node, tmp_path: Path, address: str, code: int) -> None:
    networks = (ipaddress.ip_network("203.0.113.0/24"), ipaddress.ip_network("2001:db8::1"))
    gateways = {"arkesel": GatewaySettings(Access(secret=b"one", networks=networks))}
    async with running_edge(tmp_path, node, gateways=gateways, address=address) as (_, client):
        assert await status(client, Arkesel(), **{"x-kibubu-gateway-secret": "one"}) == code
        assert await status(client, Arkesel()) == 403  # both must fit


async def test_behind_a_trusted_proxy_the_callers_own_address_counts(
    node: Node, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    gateways = {"arkesel": GatewaySettings(Access(networks=(ipaddress.ip_network("203.0.113.0/24"),)))}
    inside, outside = {"x-forwarded-for": "203.0.113.9"}, {"x-forwarded-for": "203.0.113.9, 198.51.100.7"}
    async with running_edge(tmp_path, node, gateways=gateways) as (_, client):
        assert [await status(client, Arkesel(), **inside) for _ in range(2)] == [403, 403]
        assert caplog.text.count("name its address in trusted_proxies") == 1  # who relied on it learns why
    proxies = (ipaddress.ip_network("127.0.0.1"),)
    async with running_edge(tmp_path, node, gateways=gateways, trusted_proxies=proxies) as (_, client):
        assert [await status(client, Arkesel(), **one) for one in (inside, outside, {})] == [200, 403, 403]


async def test_each_gateway_has_its_own_rate(node: Node, tmp_path: Path) -> None:
    gateways = {name: GatewaySettings(steps_per_second_max=2) for name in ("arkesel", "mtn")}
    registry = CollectorRegistry()
    async with running_edge(tmp_path, node, gateways=gateways, registry=registry) as (app, client):
        app._gateway_rates = {name: RateLimit(2, 3_600, keys_max=1) for name in gateways}
        assert [await status(client, Arkesel()) for _ in range(3)] == [200, 200, 429]
        method, path, content = Arkesel().begin()
        assert (await client.request(method, path, **content)).headers["retry-after"] == "1"
        assert await status(client, Mtn()) == 200
