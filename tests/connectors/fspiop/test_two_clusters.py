"""Two real clusters, joined as the manual describes, pay each other while leaders and connectors are killed."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import socket
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
import tomli_w
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1.rails_pb2_grpc import RailsServiceStub

from cluster.operations import lifecycle
from cluster.setup.demo import CUSTOMERS, DEMO_PIN, OPENING_MINOR
from kibubu_client import Client, TlsFiles, id_bytes, new_id
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import operator_caller
from kibubu_shared.admin.layout import Layout, free_port_base
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import find_leader
from kibubu_shared.admin.nodes.services import process_environment, start_service
from tests.cluster.command import kibubu
from tests.cluster.phone import balance_minor, wait_for
from tests.connectors.fspiop import manual

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.alone, pytest.mark.timeout(900)]
PHONES = [customer.value for customer in CUSTOMERS]
PAUSE_S, PAYMENTS_BETWEEN_FAULTS = 0.1, 30


class Side:
    """A cluster with two connectors, behind a balancer that gives each new connection to the next one."""

    def __init__(self, folder: Path, name: str, other: str) -> None:
        self.folder, self.name, self.other = folder, name, other
        self.layout = Layout(home=folder / name, port_base=free_port_base())
        spare = free_port_base()
        self.public_port, self.ports = spare, (spare + 1, spare + 2)
        self.accepted: dict[bytes, payments_pb2.Outcome] = {}
        self.statuses, self.is_stopping = Counter[str](), False
        self.tasks: list[asyncio.Task[None]] = []  # the payer, and then the balancer's connections
        self._turns = itertools.cycle([self.ports, self.ports[::-1]])

    def set_up(self, partner_port: int) -> None:
        lifecycle.up(self.layout, lambda _: None, with_prometheus=False, with_sms=False)
        kibubu(self.layout, *manual.block("open-account", self.name, self.other).split()[1:])
        kibubu(self.layout, "connector", "certificate", "first")
        (document := self.folder / "rails.toml").write_text(manual.block("[wallets.", self.name, self.other))
        kibubu(self.layout, "document", "put", "rails", document)
        tls, url = tls_paths(self.layout.certificates, "connector", "first"), f"https://127.0.0.1:{partner_port}"
        for port in self.ports:
            content = {
                "nodes": self.layout.api_addresses,
                "listen": {"metrics": f"127.0.0.1:{port + 2}"},
                "tls": {"ca": str(tls.ca), "cert": str(tls.cert), "key": str(tls.key)},
                "partners": {self.other: manual.partner_table(self.name, self.other, url, port, self.ports)},
            }
            (self.folder / f"{port}.toml").write_text(tomli_w.dumps(content))
            self.start_connector(port)

    def start_connector(self, port: int) -> None:
        name = f"connector-{port}"
        command = [sys.executable, "-m", "connectors", "--config", str(self.folder / f"{port}.toml")]
        pid_file, log_file = self.layout.pid_file(name), self.layout.log_file(name)
        environment = process_environment()
        processes.start(name, command, pid_file=pid_file, log_file=log_file, cwd=self.folder, environment=environment)
        wait_for(lambda: is_listening(port), 120)

    def stop_connectors(self) -> None:
        for port in self.ports:
            processes.kill(self.layout.pid_file(f"connector-{port}"))

    def stop(self) -> None:
        self.stop_connectors()
        lifecycle.down(self.layout, lambda _: None)

    def kill_connector(self, index: int) -> None:
        assert processes.kill(self.layout.pid_file(f"connector-{self.ports[index]}"))
        self.start_connector(self.ports[index])

    def kill_leader(self) -> None:
        with operator_caller(self.layout, deadline_s=60) as operator:
            while not (leader := find_leader(operator, self.layout)):  # There may be an election.
                time.sleep(PAUSE_S)
        assert processes.kill(self.layout.pid_file(leader))
        start_service(self.layout, leader)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.tasks.append(asyncio.current_task())
        with contextlib.closing(writer):
            for port in next(self._turns):
                with contextlib.suppress(ConnectionError):
                    inner_reader, inner_writer = await asyncio.open_connection("127.0.0.1", port)
                    await asyncio.gather(copy(reader, inner_writer), copy(inner_reader, writer))
                    return

    async def pay_until_stopped(self, seed: int) -> None:
        chance, folder = random.Random(seed), self.layout.certificates
        tls = TlsFiles(folder / "ca.crt", folder / "edge-edge.crt", folder / "edge-edge.key")
        async with Client(self.layout.api_addresses, tls, deadline_s=120) as client:
            while not self.is_stopping:
                payment = payments_pb2.Payment(
                    payment_id=id_bytes(new_id()), kind=payments_pb2.PAYMENT_KIND_SEND_TO_WALLET, currency="KES",
                    payer_msisdn=chance.choice(PHONES), payee=chance.choice(PHONES), institution=self.other,
                    amount_minor=chance.randint(1_000, 3_000),
                )  # fmt: skip
                outcome = await client.pay(payments_pb2.MakePaymentRequest(payment=payment, pin=DEMO_PIN))
                self.statuses[outcome.status_name] += 1
                if outcome.status_name in ("provider_has_not_answered", "ok"):
                    self.accepted[payment.payment_id] = outcome
                await asyncio.sleep(PAUSE_S)

    def pending(self) -> pb.ListOutgoingPaymentsResponse:
        with operator_caller(self.layout, deadline_s=60) as operator:
            request = pb.ListOutgoingPaymentsRequest()
            return operator.leader(lambda c: RailsServiceStub(c).ListOutgoingPayments, request)

    def ended_count(self) -> int:
        return len(self.accepted) - self.pending().total

    def settled(self) -> list[pb.OutgoingPayment]:
        with operator_caller(self.layout, deadline_s=60) as operator:
            requests = (pb.GetOutgoingPaymentRequest(payment_id=one) for one in self.accepted)
            shown = [operator.leader(lambda c: RailsServiceStub(c).GetOutgoingPayment, one).payment for one in requests]
        return [one for one in shown if one.state == pb.STATE_SETTLED]

    def balance_minor(self, handle: str) -> int:
        with operator_caller(self.layout, deadline_s=60) as operator:
            return balance_minor(operator, handle)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while chunk := await reader.read(65_536):
            writer.write(chunk)
            await writer.drain()


@pytest.fixture
def sides(tmp_path: Path) -> Iterator[tuple[Side, Side]]:
    manual.create_keys(tmp_path, "east", "west")
    east, west = Side(tmp_path, "east", "west"), Side(tmp_path, "west", "east")
    with contextlib.ExitStack() as stack:
        for side, other in ((east, west), (west, east)):
            stack.callback(side.stop)
            side.set_up(other.public_port)
        yield east, west


async def let_payments_end(sides: tuple[Side, Side]) -> None:
    """Wait until transfers flow in both directions, so that the next fault hits some of them."""
    for side in sides:
        goal = await asyncio.to_thread(side.ended_count) + PAYMENTS_BETWEEN_FAULTS
        while await asyncio.to_thread(side.ended_count) < goal:
            assert not side.tasks[0].done(), side.tasks[0].exception()
            assert side.statuses.total() < 2 * len(side.accepted) + 100, side.statuses
            await asyncio.sleep(0.5)


async def pay_through_faults(east: Side, west: Side) -> None:
    for index, (first, second) in enumerate([(east, west), (west, east)]):
        await let_payments_end((east, west))
        await asyncio.gather(asyncio.to_thread(first.kill_leader), asyncio.to_thread(second.kill_connector, index))
        await let_payments_end((east, west))
        await asyncio.to_thread(first.kill_connector, index)
    await let_payments_end((east, west))
    east.is_stopping = west.is_stopping = True
    await asyncio.gather(east.tasks[0], west.tasks[0])
    # A send that died with its connector is leased for a minute, and is refunded only after it has expired.
    end_s = time.monotonic() + 400
    for side in (east, west):
        while (pending := await asyncio.to_thread(side.pending)).total:  # This includes payments in review.
            assert time.monotonic() < end_s, pending
            await asyncio.sleep(1)


async def test_settlement_accounts_agree_after_leaders_and_connectors_are_killed(sides: tuple[Side, Side]) -> None:
    east, west = sides
    for seed, side in enumerate(sides):
        side.tasks.append(asyncio.create_task(side.pay_until_stopped(seed)))
    servers = [await asyncio.start_server(side.forward, "127.0.0.1", side.public_port) for side in sides]
    try:
        await pay_through_faults(east, west)
    finally:
        for side, server in zip(sides, servers, strict=True):
            server.close()
            side.tasks[0].cancel()
            side.stop_connectors()  # This also ends the balancers' connections.
        await asyncio.gather(*east.tasks, *west.tasks, return_exceptions=True)

    settled = {side: side.settled() for side in sides}
    print({side.name: (len(side.accepted), len(settled[side])) for side in sides}, "accepted and settled")
    owed_minor = sum(one.amount_minor for one in settled[east]) - sum(one.amount_minor for one in settled[west])
    assert east.balance_minor("system:KES/partner-west") == owed_minor == -west.balance_minor("system:KES/partner-east")
    for side, other in ((east, west), (west, east)):
        assert len(settled[side]) >= PAYMENTS_BETWEEN_FAULTS, "the run was too harsh to prove anything"
        fees_minor = sum(side.accepted[one.payment_id].fee_minor for one in settled[side])
        gained_minor = sum(side.balance_minor(phone) - OPENING_MINOR for phone in PHONES)
        assert gained_minor == other.balance_minor(f"system:KES/partner-{side.name}") - fees_minor
        kibubu(side.layout, "verify")
