"""The whole edge: a dialect is a folder, every route is described, and older nodes are passed over."""

from __future__ import annotations

import asyncio
import re
import sys
from pathlib import Path

import grpc
import pytest
from prometheus_client import CollectorRegistry

from api_edge import dialects
from api_edge.app import ApiApp
from api_edge.own import own_dialect
from kibubu_client import Client
from node.service.rpc.auth import load_server_credentials
from tests.api_edge.running import SETTINGS, Api, auth_of, started

FOURTH = """
from kibubu.business.v1.operations_pb2 import PURPOSE_PAY_OUT, Order, Pay

from api_edge.refusals import status_of
from api_edge.dialect_interface import Dialect, Route, json_response

async def send(request):
    fields = request.fields()
    payee = {"kind": "msisdn", "number": fields.phone("to", "KES")}
    pay = Pay(purpose=PURPOSE_PAY_OUT, payee=payee, amount_minor=fields.amount_minor("sum", "KES"), currency="KES")
    return json_response(202, (await request.submit(Order(pay=pay), fields.text("id"))).duplicate)

def refuse(refusal, request):
    return json_response(status_of(refusal), {"pole": refusal.field})

DIALECT = Dialect("fourth", "Fourth", [Route("POST", "/tuma", "send", send)], refuse, lambda: {"paths": {}})
"""


async def test_a_fourth_dialect_costs_a_folder(api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "more" / "fourth"
    folder.mkdir(parents=True)
    (folder / "__init__.py").write_text(FOURTH, encoding="utf-8")
    monkeypatch.setattr(dialects, "__path__", [str(folder.parent)])
    _, http = await api.new_edge()
    del sys.modules["api_edge.dialects.fourth"]
    order = {"id": "1", "to": api.customer.phone, "sum": 150}
    assert [(await http.post("/tuma", json=order, auth=api.auth)).json() for _ in range(2)] == [False, True]
    await api.until(lambda: api.town.balance(api.customer.account) == 1_015_000)
    assert (await http.post("/tuma", json=order | {"sum": "x"}, auth=api.auth)).json() == {"pole": "sum"}
    assert (await http.get("/openapi/fourth.json")).is_success


async def test_every_route_is_in_its_document_and_the_page_has_its_files(api: Api) -> None:
    for dialect in (own_dialect(), *dialects.discover().values()):
        document = (await api.http.get(f"/openapi/{dialect.name}.json")).json()
        assert document["openapi"].startswith("3.0.")  # the page's Swagger UI reads no later one
        described = {(method.upper(), path) for path, item in document["paths"].items() for method in item}
        operations = {route.operation for route in dialect.routes if (route.method, route.path) in described}
        assert operations == {route.operation for route in dialect.routes}
    files = re.findall(r'(?:src|href)="(?!data:)([^"]+)"', (await api.http.get("/docs")).text)
    assert {(file[0], (await api.http.get(file)).status_code) for file in files} == {("/", 200)}


async def test_every_dialect_refuses_in_its_own_shape(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api.app.pipeline.edge.callers, "_clock_s", lambda: 0.0)
    shapes = []
    for dialect in (own_dialect(), *dialects.discover().values()):
        route = next(one for one in dialect.routes if one.method == "POST" and not one.is_public)
        path, auth = dialect.prefixes[0] + route.path, auth_of(api.key(requests_per_s_max=2))
        grant = await api.http.post("/kibubu/v1/token", data={"grant_type": "client_credentials"}, auth=auth)
        headers = {"Authorization": f"Bearer {grant.json()['access_token']}"}
        answers = [
            await api.http.post(f"{path}/no/such/thing/at/all"),
            await api.http.request("TRACE", path),
            await api.http.post(path, content=bytes(route.body_bytes_max + 1), headers=headers),
            await api.http.post(path, headers=headers),
        ]
        too_large = 400 if dialect.name == "gsma" else 413  # its specification has lengthError for that
        assert [answer.status_code for answer in answers] == [404, 405, too_large, 429], dialect.name
        assert answers[-1].headers["Retry-After"] == "1"
        shapes.append(frozenset.intersection(*(frozenset(answer.json()) for answer in answers)))
    assert all(shapes)
    assert len(set(shapes)) == len(shapes)


@pytest.mark.parametrize("leader_is_new", [True, False])
async def test_a_node_of_an_older_release_is_passed_over(api: Api, leader_is_new: bool) -> None:
    older, tls = grpc.aio.server(), api.tls("node", "n2")
    port = older.add_secure_port("127.0.0.1:0", load_server_credentials(tls.ca, tls.cert, tls.key))
    await older.start()
    nodes = [f"127.0.0.1:{port}", *[api.node_address] * leader_is_new]
    app = ApiApp(lambda: Client(nodes, api.tls("api")), [own_dialect()], SETTINGS, CollectorRegistry())
    async with started(app) as http:
        response = await http.get("/kibubu/v1/key", auth=api.auth)
    await older.stop(None)
    assert (response.status_code, "older release" in response.text) == ((200, False) if leader_is_new else (503, True))


async def test_odd_bytes_on_the_wire_are_the_callers_mistake(api: Api) -> None:
    port = int((await api.listen()).rpartition(":")[2])
    for line, headers, status in (
        (b"GET /kibubu/v1/approvals?limit=\xff", b"", 400),
        (b"GET /kibubu/v1/approvals?limit=%ff%00%", b"", 400),
        (b"GET /kibubu/v1/approvals?limit=1&limit=2", b"", 400),
        (b"GET /kibubu/v1/operations/%ed%a0%80%00", b"", 400),
        (b"POST /kibubu/v1/token", b"Content-Length: -1\r\n", 400),
        (b"POST /kibubu/v1/token", b"Content-Length: 99999999999999999\r\n\r\nx", 413),
        (b"HEAD /kibubu/v1/key", b"", 405),
        (b"OPTIONS *", b"", 404),
    ):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        secret = api.credential.secret.encode()
        writer.write(b"%b HTTP/1.1\r\nHost: api\r\nX-API-Key: %b\r\n%b\r\n" % (line, secret, headers))
        answer = await reader.readline()
        writer.close()
        assert int(answer.split()[1]) == status, line


async def test_documentation_carries_the_brand(api: Api, as_operator) -> None:
    as_operator(brand="A&B Cash")
    assert "<h1>A&amp;B Cash for businesses" in (await api.http.get("/docs")).text
    assert own_dialect().openapi()["info"]["title"] == "A&B Cash's own routes"
