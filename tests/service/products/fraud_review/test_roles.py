"""Who decides is the name in a certificate: the page cannot, nobody speaks for another, one person is one opinion."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.review.v1 import review_pb2, review_pb2_grpc

from kibubu_shared.admin.access.certificates import ensure_certificates
from node.service.rpc.auth import RoleChecks, load_server_credentials, server_options
from node.warm_up import warm_up
from tests.consensus.certs import Authority
from tests.service.one_node import OneNode
from tests.service.products.fraud_review.test_servicer import AMOUNT, RELEASE, Office

DENIED, BAD = grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.INVALID_ARGUMENT
pytestmark = pytest.mark.timeout(400)  # a busy machine compiles the kernels for minutes, once


class Guarded:
    """An office behind mutual TLS and the role checks of a node."""

    def __init__(self, office: Office, address: str, authority: Authority) -> None:
        self.office, self._address, self._authority = office, address, authority

    @asynccontextmanager
    async def as_(self, role: str, name: str) -> AsyncIterator[Any]:
        tls = self._authority.issue(role, name)
        credentials = grpc.ssl_channel_credentials(tls.ca.read_bytes(), tls.key.read_bytes(), tls.cert.read_bytes())
        options = (("grpc.ssl_target_name_override", "kibubu"),)
        async with grpc.aio.secure_channel(self._address, credentials, options=options) as channel:
            yield review_pb2_grpc.ReviewServiceStub(channel)

    async def decide(self, role: str, name: str, payment_id: bytes, analyst: str = "") -> Any:
        request = review_pb2.DecideHeldPaymentRequest(payment_id=payment_id, verdict=RELEASE, analyst=analyst)
        async with self.as_(role, name) as stub:
            return await stub.DecideHeldPayment(request, timeout=10)


@pytest.fixture(scope="module", autouse=True)
def warm() -> None:
    warm_up()


@pytest.fixture
async def guarded(tmp_path: Path) -> AsyncIterator[Guarded]:
    (tmp_path / "certs").mkdir()
    authority, node = Authority(tmp_path / "certs"), OneNode(tmp_path / "ledger")
    ensure_certificates(tmp_path / "own", [("node", "n1")])
    office = Office(node, tmp_path / "own")
    server = grpc.aio.server(options=server_options())
    checked: Any = RoleChecks(server)
    review_pb2_grpc.add_ReviewServiceServicer_to_server(office.servicer, checked)
    own = authority.issue("node", "n1")
    port = server.add_secure_port("127.0.0.1:0", load_server_credentials(own.ca, own.cert, own.key))
    await server.start()
    yield Guarded(office, f"127.0.0.1:{port}", authority)
    await server.stop(None)
    await office.fraud.close()
    node.store.close()


async def test_the_page_reads_and_decides_nothing(guarded: Guarded) -> None:
    payment_id = await guarded.office.hold(7)
    async with guarded.as_("review", "review") as stub:
        assert (await stub.ListHeldPayments(review_pb2.ListHeldPaymentsRequest(), timeout=10)).waiting_total == 1
        found = await stub.GetHeldPayment(review_pb2.GetHeldPaymentRequest(payment_id=payment_id), timeout=10)
        assert found.found
        await stub.ListLabels(review_pb2.ListLabelsRequest(), timeout=10)
        for method, request in (
            (stub.DecideHeldPayment, review_pb2.DecideHeldPaymentRequest(payment_id=payment_id, verdict=RELEASE)),
            (stub.ListReversals, review_pb2.ListReversalsRequest()),
            (stub.ProposeReversal, review_pb2.ProposeReversalRequest()),
            (stub.DecideReversal, review_pb2.DecideReversalRequest()),
        ):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await method(request, timeout=10)
            assert refused.value.code() is DENIED


@pytest.mark.parametrize("role", ["edge", "node", "outbox", "auditor", "prometheus"])
async def test_others_may_not_even_look(guarded: Guarded, role: str) -> None:
    async with guarded.as_(role, "x") as stub:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await stub.ListHeldPayments(review_pb2.ListHeldPaymentsRequest(), timeout=10)
        assert refused.value.code() is DENIED


async def test_one_person_with_two_names_is_one_opinion(guarded: Guarded) -> None:
    await guarded.office.set_thresholds(f"two_person_above_minor = {AMOUNT - 1}")
    payment_id = await guarded.office.hold(7)
    for role in ("analyst", "operator"):  # the same person at the page and at the command line
        said = await guarded.decide(role, "amina", payment_id)
        assert (said.state, said.analysts_missing) == (review_pb2.REVIEW_STATE_WAITING, 1)
        with pytest.raises(grpc.aio.AioRpcError, match="must be the name in the caller's certificate, amina") as lied:
            await guarded.decide(role, "amina", payment_id, analyst="baraka")
        assert lied.value.code() is BAD
    assert guarded.office.balance("otieno") == (1_000_000, 0)
    said = await guarded.decide("analyst", "baraka", payment_id, analyst="baraka")
    assert (said.state, said.analysts_missing) == (review_pb2.REVIEW_STATE_RELEASED, 0)
    async with guarded.as_("analyst", "baraka") as stub:
        found = await stub.GetHeldPayment(review_pb2.GetHeldPaymentRequest(payment_id=payment_id), timeout=10)
    shown = found.payment
    assert sorted(one.analyst for one in shown.opinions) == ["amina", "baraka"]


async def test_an_analyst_does_nothing_else(guarded: Guarded) -> None:
    async with guarded.as_("analyst", "amina") as stub:
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await stub.ProposeReversal(review_pb2.ProposeReversalRequest(), timeout=10)
        assert refused.value.code() is DENIED
