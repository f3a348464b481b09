"""What edges and readers of the feed get of customers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import grpc
import pytest
from kibubu.customers.v1 import customers_pb2, customers_pb2_grpc
from kibubu.feed.v1 import feed_pb2

from node.outputs.feed.events import FeedReader
from node.service.rpc.edge_limits import EdgeLimiter, EdgeLimits
from tests.service.products.customers.counter import (
    DAY_S,
    ID_NUMBER,
    OTHER_PHONE,
    OWN_PIN,
    PHONE,
    AbortedError,
    Counter,
)
from tests.service.served import ServedNode, running


async def test_an_edge_neither_reads_nor_records_ids(counter: Counter, tmp_path: Path) -> None:
    await counter.join()
    served = ServedNode(tmp_path, customers_pb2_grpc.CustomersServiceStub)
    served.serve(customers_pb2_grpc.add_CustomersServiceServicer_to_server, counter.service)
    async with running(served):
        edge, request = served.stub("edge"), customers_pb2.GetRegistrationRequest(msisdn=PHONE, currency="KES")
        assert (await served.stub("operator").GetRegistration(request)).registration.identity.id_number == ID_NUMBER
        assert (await edge.GetStanding(customers_pb2.GetStandingRequest(msisdn=PHONE, currency="KES"))).resets_by_id
        for call in (edge.GetRegistration(request), edge.RecordId(customers_pb2.RecordIdRequest())):
            assert await call.code() is grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.parametrize("method", ["CheckIdNumber", "CheckPin", "Register"])
async def test_an_edges_wrong_guesses_count_against_it(counter: Counter, method: str) -> None:
    await counter.join()
    watch, inner = EdgeLimiter(EdgeLimits(wrong_pins=1)), getattr(counter.service, method)
    setattr(counter.service, method, lambda request, context: watch.answer(b"edge", inner, request, context))
    guesses: dict[str, Callable[[], Awaitable[customers_pb2.CustomerResponse]]] = {
        "CheckIdNumber": lambda: counter.show_id("11112222"),
        "CheckPin": lambda: counter.call("CheckPin", pin="9753"),
        "Register": lambda: counter.register(msisdn=OTHER_PHONE, agent_pin="9753"),
    }
    assert [(await guesses[method]()).tries_left for _ in range(2)] == [2, 1]
    with pytest.raises(AbortedError, match="PERMISSION_DENIED"):
        await guesses[method]()


async def test_the_feed_tells_the_phone_each_step_once_and_nothing_of_the_id(counter: Counter) -> None:
    await counter.join(language="sw")
    for _ in range(2):
        await counter.show_id()
    await counter.call("Cancel")
    await counter.set_pin(await counter.call("CheckPin", pin=OWN_PIN))
    reader = FeedReader(counter.store, counter.leader.view)
    events = reader.read(1, 0, counter.store.applied_position, payments=True, transfers=True, notices=True).events
    told = [one.customer for one in events if one.HasField("customer")]
    names = [feed_pb2.AccountChange.Name(one.change).removeprefix("ACCOUNT_CHANGE_") for one in told]
    assert names == ["REGISTERED", "OPENED", "PIN_RESET_ASKED", "PIN_RESET_CANCELLED"]
    assert {(one.msisdn, one.language, one.currency) for one in told} == {(PHONE, "sw", "KES")}
    assert told[2].due_time_ns == counter.town.now_ns + DAY_S * 10**9
    assert [one.account.change for one in events if one.HasField("account")] == [feed_pb2.ACCOUNT_CHANGE_PIN_CHANGED]
    assert not any(secret.encode() in one.SerializeToString() for one in events for secret in (ID_NUMBER, "1990-12"))
