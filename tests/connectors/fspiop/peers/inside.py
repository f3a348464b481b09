"""Transfers between a connector and Mojaloop's own programs. Only test_peers.py runs these, in a network namespace."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import socket
import time
import uuid
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from email.utils import formatdate
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import tomli_w
from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb
from prometheus_client import CollectorRegistry

from connectors.config import load_config
from connectors.connector import Connector
from connectors.listeners import inbound_app, serving
from connectors.metrics import Metrics
from connectors.partner import Partner
from tests.connectors.fspiop import manual
from tests.connectors.fspiop.keys import key_files
from tests.service.one_node import OneNode
from tests.service.products.rails import hub

pytestmark = pytest.mark.timeout(400)
PEER_PORT, OUTBOUND_PORT, OUR_PORT, BACKEND_PORT, REDIS_PORT = 9300, 9301, 9310, 9311, 9379
TOOLKIT, TOOLKIT_PORT = "testingtoolkitdfsp", 5050
NOTE = 'Kódì "1" \u2028'  # Any difference in how the two sides serialise this would break the signature.


@pytest.fixture
def modules() -> Path:
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "these tests must not run where a network is reachable"
    return Path(os.environ["PEER_MODULES"])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@asynccontextmanager
async def started(command: list[str], folder: Path, *ports: int, **environment: object) -> AsyncIterator[None]:
    """Run a server, whose output goes to the test's output, and wait until it listens."""
    variables = {name: str(value) for name, value in environment.items()} | {"PATH": os.environ["PATH"]}
    process = await asyncio.create_subprocess_exec(*command, cwd=folder, env=variables)
    try:
        for port in ports:
            while not is_listening(port):
                assert process.returncode is None, f"{command} has ended"
                await asyncio.sleep(0.2)
        yield
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


class Ours(hub.Hub):
    """An in-process leader on the real clock, and a connector whose partner `hub` is the peer."""

    @asynccontextmanager
    async def connected(self, folder: Path, table: dict[str, Any]) -> AsyncIterator[None]:
        content = {"nodes": ["unused:1"], "listen": {"metrics": "unused:1"}, "partners": {"hub": table}}
        content["tls"] = dict.fromkeys(("ca", "cert", "key"), "unused")
        (folder / "connector.toml").write_text(tomli_w.dumps(content))
        config, metrics = load_config(folder / "connector.toml").partners["hub"], Metrics(CollectorRegistry())
        partner, listener = Partner("hub", config, self._call_leader, metrics), config.listener
        self.connector = Connector(self._call_leader, [partner])
        try:
            async with serving(inbound_app(partner, listener, metrics), listener.address, listener.tls):
                yield
        finally:
            await partner.close()

    async def _call_leader(self, method: str, request: Any) -> Any:
        self.leader.now_ns = time.time_ns()
        return await self.call(method, "connector/a", **{field.name: value for field, value in request.ListFields()})

    async def look_up(self, payee: str) -> pb.LookupAnswer:
        """Ask the adapter directly, because a peer that has just started may need longer than a customer waits."""
        claim = pb.Claim(
            amount_minor=10_050, currency="KES", sender={"name": "Wanjiku", "number": "254712000001"},
            wallet={"account": payee, "receive_currency": "KES"},
        )  # fmt: skip
        return await asyncio.wait_for(self.connector.partners["hub"].adapter.look_up(claim), 60)

    async def send(self, number: int, payee: str) -> tuple[int, str]:
        self.leader.now_ns = time.time_ns()
        await self.leader.pay(number, **hub.WALLET | {"payee": payee, "amount_minor": 10_050, "reference": "Kódì 1"})
        await self.connector.claim()
        await asyncio.gather(*self.connector.calls)
        await self.connector.report()
        shown = await self.shown(number)
        return shown.state, shown.detail


def backend(transfers: list[dict[str, Any]]) -> web.Application:
    """The provider behind the scheme adapter. It has no customer 404, and refuses transfers to 998."""

    async def party(request: web.Request) -> web.Response:
        if (number := request.match_info["number"]).endswith("404"):
            return web.json_response({"statusCode": "3204", "message": "No such party"}, status=404)
        return web.json_response({"idType": "MSISDN", "idValue": number, "firstName": "Ada", "lastName": "Obi"})

    async def quote(request: web.Request) -> web.Response:
        asked = await request.json()
        return web.json_response({
            "quoteId": asked["quoteId"], "transactionId": asked["transactionId"],
            "transferAmount": asked["amount"], "transferAmountCurrency": asked["currency"],
            "payeeReceiveAmount": "99.5", "payeeReceiveAmountCurrency": asked["currency"],
        })  # fmt: skip

    async def transfer(request: web.Request) -> web.Response:
        if (asked := await request.json())["to"]["idValue"].endswith("998"):
            return web.json_response({"statusCode": "5200", "message": "Over the limit"}, status=400)
        transfers.append(asked)
        return web.json_response({"homeTransactionId": "1"})

    app = web.Application()
    app.add_routes(
        [
            web.get("/parties/MSISDN/{number}", party),
            web.post("/quoterequests", quote),
            web.post("/transfers", transfer),
        ]
    )
    return app


async def pay_from_peer(msisdn: str) -> dict[str, Any]:
    order = {
        "homeTransactionId": "1", "amountType": "SEND", "currency": "KES", "amount": "250.5", "note": NOTE,
        "from": {"idType": "MSISDN", "idValue": "254733000007", "displayName": "Ada Obi"},
        "to": {"idType": "MSISDN", "idValue": msisdn}, "transactionType": "TRANSFER",
    }  # fmt: skip
    async with aiohttp.request("POST", f"http://127.0.0.1:{OUTBOUND_PORT}/transfers", json=order) as response:
        return await response.json()


async def test_scheme_adapter(node: OneNode, modules: Path, tmp_path: Path) -> None:
    manual.create_keys(tmp_path, "ours", "peer")
    (tmp_path / "public").mkdir()
    shutil.copy(tmp_path / "ours.pem", tmp_path / "public")
    key, certificate, trusted = (tmp_path / name for name in ("peer-tls.key", "peer.crt", "trusted.crt"))
    settings = {
        "DFSP_ID": "peer", "INBOUND_LISTEN_PORT": PEER_PORT, "OUTBOUND_LISTEN_PORT": OUTBOUND_PORT,
        "PEER_ENDPOINT": f"127.0.0.1:{OUR_PORT}", "BACKEND_ENDPOINT": f"127.0.0.1:{BACKEND_PORT}",
        "CACHE_URL": f"redis://127.0.0.1:{REDIS_PORT}", "LOG_INDENT": 0,
        "JWS_SIGNING_KEY_PATH": tmp_path / "peer-signing.key", "JWS_VERIFICATION_KEYS_DIRECTORY": tmp_path / "public",
        "IN_CA_CERT_PATH": trusted, "IN_SERVER_CERT_PATH": certificate, "IN_SERVER_KEY_PATH": key,
        "OUT_CA_CERT_PATH": trusted, "OUT_CLIENT_CERT_PATH": certificate, "OUT_CLIENT_KEY_PATH": key,
    } | dict.fromkeys((
        "INBOUND_MUTUAL_TLS_ENABLED", "OUTBOUND_MUTUAL_TLS_ENABLED", "JWS_SIGN", "JWS_SIGN_PUT_PARTIES", "CHECK_ILP",
        "VALIDATE_INBOUND_JWS", "VALIDATE_INBOUND_PUT_PARTIES_JWS", "REJECT_EXPIRED_QUOTE_RESPONSES",
        "REJECT_EXPIRED_TRANSFER_FULFILS", "SEND_FINAL_NOTIFICATION_IF_REQUESTED",
    ), "true")  # fmt: skip
    table = manual.partner_table("ours", "peer", f"https://127.0.0.1:{PEER_PORT}", OUR_PORT)
    ours, transfers = Ours(node), list[dict[str, Any]]()
    ours.accounts["ade"] = node.account("msisdn", "254712000004", name="Adé Ọbí")
    async with AsyncExitStack() as stack:
        redis = ["redis-server", "--bind", "127.0.0.1", "--port", str(REDIS_PORT), "--save", ""]
        await stack.enter_async_context(started(redis, tmp_path, REDIS_PORT))
        await stack.enter_async_context(serving(backend(transfers), ("127.0.0.1", BACKEND_PORT)))
        folder = modules / "@mojaloop" / "sdk-scheme-adapter"
        await stack.enter_async_context(started(["node", "src/index.js"], folder, PEER_PORT, OUTBOUND_PORT, **settings))
        async with ours.connected(tmp_path, table):
            found = pb.LookupAnswer(result=pb.LOOKUP_RESULT_FOUND, name="Ada Obi", receive_minor=9_950, code="peer")
            assert await ours.look_up("254733000007") == found
            assert (await ours.look_up("254733000404")).result == pb.LOOKUP_RESULT_NOT_FOUND
            assert await ours.send(1, "0733000007") == (pb.STATE_SETTLED, "COMMITTED")
            state, detail = await ours.send(2, "0733000998")
            assert (state, detail[:4]) == (pb.STATE_FAILED, "5200")

            paid = await pay_from_peer("254712000004")
            assert paid.get("currentState") == "COMPLETED", paid
            assert (await pay_from_peer("254712000999"))["statusCode"] == "3204"

        async with ours.connected(tmp_path, table | {"reserve": "always"}), asyncio.timeout(60):
            assert (await pay_from_peer("254712000004"))["fulfil"]["body"]["transferState"] == "RESERVED"
            while ours.available("ade") != 50_100:
                await asyncio.sleep(0.05)

        # Each side must notice a key that it does not know.
        key_files(tmp_path, "wrong")
        async with ours.connected(tmp_path, table | {"signing_key_file": "wrong.key"}):
            state, detail = await ours.send(3, "0733000007")
            assert (state, "3105" in detail) == (pb.STATE_FAILED, True), detail
        async with ours.connected(tmp_path, table | {"public_key_files": {"peer": "wrong.pem"}}):
            assert (await pay_from_peer("254712000004"))["transferState"]["currentState"] == "ERROR_OCCURRED"
    assert [(one["to"]["idValue"], one["amount"]) for one in transfers] == [("254733000007", "100.5")]
    assert (ours.available("ade"), ours.available("hub")) == (50_100, 10_050 - 50_100)


@pytest.mark.parametrize(
    ("state", "changes"), [("COMMITTED", {}), ("RESERVED", {"reserve": "always", "version": "2.0"})]
)
async def test_current_sdk(node: OneNode, modules: Path, tmp_path: Path, state: str, changes: dict[str, str]) -> None:
    ours = Ours(node)
    for name in ("ours", "peer"):
        key_files(tmp_path, name)
    (tmp_path / "patches").touch()
    table = {
        "kind": "fspiop", "url": f"http://127.0.0.1:{PEER_PORT}", "fsp_id": "ours", "partner_fsp_id": "peer",
        "signing_key_file": "ours.key", "public_key_files": {"peer": "peer.pem"},
        "inbound": {"listen": f"127.0.0.1:{OUR_PORT}"}, **changes,
    }  # fmt: skip
    command = ["node", str(Path(__file__).with_name("current.js")), str(PEER_PORT), str(OUR_PORT)]
    async with started(command, tmp_path, PEER_PORT, NODE_PATH=modules, STATE=state), ours.connected(tmp_path, table):
        assert (await ours.look_up("254733000007")).result == pb.LOOKUP_RESULT_FOUND
        assert await ours.send(1, "0733000007") == (pb.STATE_SETTLED, "COMMITTED")
        async with aiohttp.request("GET", f"http://127.0.0.1:{PEER_PORT}/pay/254712000002") as response:
            assert await response.text() == state
    assert (tmp_path / "patches").read_text() == "COMMITTED"
    assert ours.available("hub") == 10_050 - 25_050


async def ask_from_toolkit(method: str, operation: str, body: object = None, **parameters: str) -> dict[str, Any]:
    """Make the toolkit send a request. Return our callback, which it has validated against the specification."""
    media_type = f"application/vnd.interoperability.{operation.split('/')[1]}+json;version=1.1"
    request = {
        "id": 1, "apiVersion": {"type": "fspiop", "majorVersion": 1, "minorVersion": 1, "asynchronous": True},
        "method": method, "operationPath": operation, "path": operation.format(**parameters), "params": parameters,
        "headers": {
            "Accept": media_type, "Content-Type": media_type, "Date": formatdate(usegmt=True),
            "FSPIOP-Source": TOOLKIT, "FSPIOP-Destination": "ours",
        },
    } | ({"body": body} if body else {})  # fmt: skip
    template = {"name": "pay", "inputValues": {}, "test_cases": [{"id": 1, "name": "pay", "requests": [request]}]}
    url = f"http://127.0.0.1:{TOOLKIT_PORT}/api/outbound/template/1?sync=true"
    async with aiohttp.request("POST", url, json=template) as response:
        (result,) = (await response.json())["test_cases"][0]["requests"]
    assert result["status"] == "SUCCESS", result
    return result["callback"]["body"]


async def pay_from_toolkit(msisdn: str) -> None:
    payee = (await ask_from_toolkit("get", "/parties/{Type}/{ID}", Type="MSISDN", ID=msisdn))["party"]
    transfer_id, amount = str(uuid.uuid4()), {"amount": "250.5", "currency": "KES"}
    quote = await ask_from_toolkit("post", "/quotes", {
        "quoteId": str(uuid.uuid4()), "transactionId": transfer_id, "amountType": "SEND", "amount": amount,
        "payer": {"partyIdInfo": {"partyIdType": "MSISDN", "partyIdentifier": "254733000007", "fspId": TOOLKIT}},
        "payee": payee, "transactionType": {"scenario": "TRANSFER", "initiator": "PAYER", "initiatorType": "CONSUMER"},
    })  # fmt: skip
    transfer = {"transferId": transfer_id, "payerFsp": TOOLKIT, "payeeFsp": "ours", "amount": amount}
    transfer |= {name: quote[name] for name in ("ilpPacket", "condition", "expiration")}
    result = await ask_from_toolkit("post", "/transfers", transfer)
    assert result["transferState"] == "COMMITTED"
    assert await ask_from_toolkit("get", "/transfers/{ID}", ID=transfer_id) == result


async def test_testing_toolkit(node: OneNode, modules: Path, tmp_path: Path) -> None:
    """The toolkit's signatures are placeholders, so it cannot test those."""
    package, ours = modules / "ml-testing-toolkit", Ours(node)
    shutil.copytree(package / "spec_files", tmp_path / "spec_files")
    checks = ("WITH_PREVIOUS_QUOTES", "ILP_PACKET", "CONDITION")
    user = {f"TRANSFERS_VALIDATION_{one}": True for one in checks} | {"CLIENT_TLS_CREDS": []}
    user |= {"CALLBACK_TIMEOUT": 60_000, "DEFAULT_REQUEST_TIMEOUT": 60_000}
    for name, changes in (
        ("user_config.json", user | {"CALLBACK_ENDPOINT": f"http://127.0.0.1:{OUR_PORT}"}),
        ("system_config.json", {"API_PORT": PEER_PORT, "SERVER_LOGS": {"ENABLED": False}}),
    ):
        file = tmp_path / "spec_files" / name
        on_loopback = re.sub(r'(https?://)[^/:"]+', r"\g<1>127.0.0.1", file.read_text())
        file.write_text(json.dumps(json.loads(on_loopback) | changes))
    key_files(tmp_path, "ours")
    table = {
        "kind": "fspiop", "url": f"http://127.0.0.1:{PEER_PORT}", "fsp_id": "ours", "partner_fsp_id": TOOLKIT,
        "signing_key_file": "ours.key", "public_key_files": {TOOLKIT: "ours.pem"}, "verify_signatures": False,
        "inbound": {"listen": f"127.0.0.1:{OUR_PORT}"},
    }  # fmt: skip
    async with started(["node", str(package / "src/index.js")], tmp_path, PEER_PORT), ours.connected(tmp_path, table):
        found = await ours.look_up("254733000007")
        assert (found.result, found.code, bool(found.name)) == (pb.LOOKUP_RESULT_FOUND, TOOLKIT, True)
        assert await ours.send(1, "0733000007") == (pb.STATE_SETTLED, "COMMITTED")
        await pay_from_toolkit("254712000002")
    assert ours.available("hub") == 10_050 - 25_050
