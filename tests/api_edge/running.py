"""A node's services for businesses and phones over real gRPC, and API edges in front of them, all in the test's event
loop. A synchronous client library is called through `asyncio.to_thread`, at the address that `listen` returns."""

from __future__ import annotations

import asyncio
import functools
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import httpx
import uvicorn
from kibubu.business.v1.common_pb2 import Credential
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.payments.v1 import payments_pb2_grpc
from prometheus_client import CollectorRegistry

from api_edge.app import ApiApp, Worker, build_app
from api_edge.callback_addresses import AddressRules
from api_edge.request import EdgeSettings
from kibubu_client import Client, TlsFiles
from kibubu_shared.process.http import TimedHttpProtocol
from node.business_wiring import BusinessApi
from node.ledger.columns import AccountKind
from node.products.pay_requests.servicer import PayRequestsServicer
from node.service.rpc.auth import RoleChecks, load_server_credentials, server_options
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.ledger import LedgerServicer
from node.servicers.payments import PaymentsServicer
from tests.consensus.certs import Authority
from tests.service.api_keys.made import put_key
from tests.service.leader import servicer_parts
from tests.service.one_node import PIN_KEY
from tests.service.town import Party, Town

BUSINESS = "duka"
SETTINGS = EdgeSettings(AddressRules(allow_loopback=True, only_hosts=("127.0.0.1",)), is_sandbox=True)


class Api:
    """The business has a till, a paybill and an agent's number with KES 1,000,000 each, and a key with all rights. The
    customer has KES 10,000. The node's clock stands still until `town.pass_time(api.leader, seconds)`."""

    app: ApiApp
    http: httpx.AsyncClient  # it shows no credential by itself: pass `auth=api.auth`

    def __init__(self, folder: Path, stack: AsyncExitStack) -> None:
        self._stack, self._authority = stack, Authority(folder)
        self.town = Town(folder / "ledger")
        stack.callback(self.town.node.store.close)
        kinds = [AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT]
        self.shop, self.paybill, self.agent = self.town.parties(kinds, shillings=1_000_000)
        (self.customer,) = self.town.parties([AccountKind.CUSTOMER], shillings=10_000)
        self.credential = self.key()
        self.auth = auth_of(self.credential)
        self.leader = self.town.leader()
        self.registry = CollectorRegistry()  # of the first edge

    def key(self, accounts: Sequence[Party] = (), business: str = BUSINESS, **terms: Any) -> Credential:
        """Another one; `terms` as `put_key` takes them."""
        numbers = [party.account for party in accounts or (self.shop, self.paybill, self.agent)]
        return put_key(self.town.node, business, numbers, **terms)

    def tls(self, role: str, name: str = "test") -> TlsFiles:
        files = self._authority.issue(role, name)
        return TlsFiles(files.ca, files.cert, files.key)

    def client(self, role: str, name: str = "test") -> Client:
        client = Client([self.node_address], self.tls(role, name), deadline_s=60)
        self._stack.push_async_callback(client.close)
        return client

    @functools.cached_property
    def phone(self) -> Client:
        """What a USSD edge has."""
        return self.client("edge")

    async def until(self, condition: Callable[[], object]) -> None:
        """Lets the node's runners and the edges' workers go on until it holds."""
        async with asyncio.timeout(60):
            while not condition():
                await asyncio.sleep(0.002)

    async def start_node(self) -> None:
        node, view, pipeline, admission = self.town.node, self.leader.view, self.leader.pipeline, self.leader.admission
        guard, barrier = Guard(node, self.leader.metrics, lambda: ""), ReadBarrier(node, lambda: "")
        server = grpc.aio.server(options=server_options())
        services: Any = RoleChecks(server)
        self.business = BusinessApi(view, pipeline, admission, barrier, guard)
        self.business.add_to(services)
        payments = PaymentsServicer(view, pipeline, barrier, guard, admission, PIN_KEY)
        payments_pb2_grpc.add_PaymentsServiceServicer_to_server(payments, services)
        requests = PayRequestsServicer(servicer_parts(view, pipeline, admission, barrier, guard))
        payments_pb2_grpc.add_PayRequestsServiceServicer_to_server(requests, services)
        transfers = TransferPipeline(node.store, admission, None, self.leader.metrics, ScoringPolicy())
        ledger = LedgerServicer(node.store, admission, barrier, guard, PIN_KEY, transfers)
        ledger_pb2_grpc.add_LedgerServiceServicer_to_server(ledger, services)
        tls = self.tls("node", "n1")
        port = server.add_secure_port("127.0.0.1:0", load_server_credentials(tls.ca, tls.cert, tls.key))
        self.node_address = f"127.0.0.1:{port}"
        self._stack.push_async_callback(_end, [asyncio.create_task(runner) for runner in self.business.runners()])
        await server.start()
        self._stack.push_async_callback(server.stop, None)

    async def new_edge(
        self, settings: EdgeSettings = SETTINGS, registry: CollectorRegistry | None = None,
        workers: Sequence[Worker] = (), *, deadline_s: float = 60,
    ) -> tuple[ApiApp, httpx.AsyncClient]:  # fmt: skip
        make_client = functools.partial(Client, [self.node_address], self.tls("api"), deadline_s=deadline_s)
        app = build_app(make_client, settings, registry or CollectorRegistry(), workers)
        return app, await self._stack.enter_async_context(started(app))

    async def listen(self, app: ApiApp | None = None) -> str:
        """Serves an edge on a port of its own, and returns its URL."""
        listener = socket.create_server(("127.0.0.1", 0))
        protocol: Any = functools.partial(TimedHttpProtocol, request_s=60, silent={})
        config = uvicorn.Config(
            (app or self.app).asgi, http=protocol, ws="none", lifespan="off", access_log=False, log_config=None,
            proxy_headers=False, timeout_keep_alive=60, timeout_graceful_shutdown=1,
        )  # fmt: skip
        config.load()
        server = uvicorn.Server(config)
        server.lifespan = config.lifespan_class(config)
        await server.startup([listener])
        self._stack.push_async_callback(server.shutdown, [listener])
        return f"http://127.0.0.1:{listener.getsockname()[1]}"


def auth_of(credential: Credential) -> tuple[str, str]:
    return credential.key_id, credential.secret


@asynccontextmanager
async def started(app: ApiApp) -> AsyncIterator[httpx.AsyncClient]:
    """A client that calls the application without a socket."""
    await app.process_startup()
    try:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app.asgi), base_url="http://edge") as http:
            yield http
    finally:
        await app.process_shutdown()


@asynccontextmanager
async def running_api(folder: Path, settings: EdgeSettings = SETTINGS) -> AsyncIterator[Api]:
    async with AsyncExitStack() as stack:
        api = Api(folder, stack)
        await api.start_node()
        api.app, api.http = await api.new_edge(settings, api.registry)
        yield api
        api.town.node.assert_balanced()


async def _end(runners: Sequence[asyncio.Task[None]]) -> None:
    """A runner that has failed fails the test."""
    for runner in runners:
        runner.cancel()
    for ending in await asyncio.gather(*runners, return_exceptions=True):
        if isinstance(ending, Exception):
            raise ending
