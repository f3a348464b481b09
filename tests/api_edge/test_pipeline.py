"""Tests the request pipeline's own refusals: their format in each dialect, and whether they say what was applied."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any

import httpx
import pytest
from kibubu.business.v1.common_pb2 import Refusal
from kibubu.business.v1.operations_pb2 import Order
from prometheus_client import CollectorRegistry, generate_latest

from api_edge import limits
from api_edge.app import ApiApp, Worker
from api_edge.dialect_interface import Dialect, Response, Route, json_response
from api_edge.own import own_dialect
from api_edge.pipeline import APPLIED_HEADER
from api_edge.refusals import status_of
from api_edge.request import Edge, EdgeSettings, Request
from kibubu_client.errors import InvalidRequestError, NotAppliedError, OlderReleaseError, UnknownOutcomeError
from tests.api_edge.running import started
from tests.api_edge.scripted import ScriptedClient

PHONE = "+254712000001"


class Toy:
    """A dialect whose one handler does what the test wants."""

    http: httpx.AsyncClient

    def __init__(self, prefix: str = "/alias", workers: Sequence[Worker] = ()) -> None:
        self.nodes: Any = ScriptedClient()
        self.registry = CollectorRegistry()
        self.failure: Exception | None = None
        self.may_answer = asyncio.Event()
        self.may_answer.set()
        paths = ["POST /pay", "GET /pay", "GET /key", "GET /of/{id}/name", "GET /of/{kind}/{number}/name"]
        routes = [Route(*path.split(), "toy", self._handle) for path in paths]
        dialects = [own_dialect(), Dialect("toy", "Toy", routes, self._refuse, dict, prefixes=("/toy/v1",))]
        settings = EdgeSettings(prefixes={"toy": [prefix]})
        self.app = ApiApp(lambda: self.nodes, dialects, settings, self.registry, workers)

    async def _handle(self, request: Request) -> Response:
        await self.may_answer.wait()
        if "submit" in request.query():
            await request.submit(Order(), "1", callback_url=request.header("back"), callback_field="Back")
        if self.failure is not None:
            raise self.failure
        return json_response(200, {**request.params, "bytes": len(request.body)})

    def _refuse(self, refusal: Refusal, request: Request) -> Response:
        return json_response(status_of(refusal), {"toy": refusal.field})


@pytest.fixture
async def toy() -> AsyncIterator[Toy]:
    toy = Toy()
    async with started(toy.app) as toy.http:
        toy.http.headers["X-API-Key"] = "right"
        yield toy


def refusal(response: httpx.Response) -> tuple[int, str, str]:
    return response.status_code, response.json()["toy"], response.headers[APPLIED_HEADER]


async def test_routes_are_found_under_each_prefix(toy: Toy) -> None:
    assert (await toy.http.get("/toy/v1/of/a@1$b@2/name/")).json()["id"] == "a@1$b@2"
    assert (await toy.http.get(f"/alias/of/msisdn/{PHONE}/name")).json()["number"] == PHONE
    assert refusal(await toy.http.get(f"/alias/{PHONE}")) == (404, "path", "no")
    assert (await toy.http.get("/aliases")).json()["error"] == "not_found"
    wrong = await toy.http.delete("/alias/pay")
    assert (refusal(wrong), wrong.headers["Allow"]) == ((405, "method", "no"), "GET, POST")
    metrics = generate_latest(toy.registry).decode()
    assert 'kibubu_api_requests_total{dialect="toy",operation="toy",outcome="ok"} 2' in metrics
    assert PHONE[1:] not in metrics


def test_a_prefix_cannot_take_the_route_of_another_dialect() -> None:
    with pytest.raises(ValueError, match="/kibubu/v1/key of toy is a route of kibubu"):
        Toy("/kibubu/v1")


@pytest.mark.parametrize("header", [b"Basic \xff", b"Basic /w==", b"Basic", b"Digest x", b"Bearer wrong"])
async def test_a_bad_credential_is_refused(toy: Toy, header: bytes) -> None:
    response = await toy.http.get("/alias/pay", headers={b"Authorization": header})
    assert refusal(response) == (401, "Authorization", "no")
    assert response.headers["WWW-Authenticate"].startswith("Bearer")


async def test_body_path_and_credential_end_at_their_limits(toy: Toy) -> None:
    async def chunks(size: int) -> AsyncIterator[bytes]:
        yield bytes(size - 9)
        yield bytes(9)

    most = limits.BODY_BYTES_MAX
    for body in (bytes, chunks):
        assert (await toy.http.post("/alias/pay", content=body(most))).json() == {"bytes": most}
        assert refusal(await toy.http.post("/alias/pay", content=body(most + 1))) == (413, "body", "no")
    target = "/alias/pay?" + "x" * (limits.TARGET_CHARACTERS_MAX - len("/alias/pay"))
    assert (await toy.http.get(target)).is_success
    assert refusal(await toy.http.get(target + "x")) == (400, "path", "no")
    for more, status in ((0, 200), (1, 401)):
        secret = "s" * (limits.CREDENTIAL_CHARACTERS_MAX + more)
        toy.nodes.keys[secret] = toy.nodes.keys["right"]
        assert (await toy.http.get("/alias/pay", headers={"X-API-Key": secret})).status_code == status


async def test_one_request_too_many_is_refused_at_once(toy: Toy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "REQUESTS_AT_ONCE_MAX", 3)
    toy.may_answer.clear()
    answers = asyncio.as_completed([toy.http.get("/alias/pay") for _ in range(4)])
    assert refusal(await next(answers)) == (503, "", "no")
    toy.may_answer.set()
    assert [(await answer).status_code for answer in answers] == [200] * 3


async def test_an_address_that_may_not_be_called_is_refused_by_the_dialects_name_for_it(toy: Toy) -> None:
    response = await toy.http.post("/alias/pay?submit=1", headers={"Back": "no address"})
    assert refusal(response) == (400, "Back", "no")


@pytest.mark.parametrize(
    ("line", "failure", "expected", "outcome"),
    [
        ("POST /alias/pay", NotAppliedError(), (503, "", "no"), "unavailable"),
        ("POST /alias/pay?submit=1", NotAppliedError(), (503, "", "unknown"), "unknown_outcome"),
        ("POST /alias/pay", UnknownOutcomeError(), (503, "", "unknown"), "unknown_outcome"),
        ("GET /alias/pay", UnknownOutcomeError(), (503, "", "no"), "unavailable"),
        ("POST /alias/pay", OlderReleaseError(), (503, "", "no"), "older_release"),
        ("POST /alias/pay", InvalidRequestError("permission_denied: role"), (503, "", "no"), "unavailable"),
        ("POST /alias/pay", InvalidRequestError("invalid_argument: count: at most 9"), (400, "count", "no"), "invalid"),
        ("POST /alias/pay", KeyError(PHONE), (503, "", "unknown"), "fault"),
    ],
)
async def test_a_failure_says_whether_anything_happened(
    toy: Toy, caplog: pytest.LogCaptureFixture, line: str, failure: Exception, expected: tuple[Any, ...], outcome: str
) -> None:
    toy.failure = failure
    response = await toy.http.request(*line.split())
    assert refusal(response) == expected
    assert ("Retry-After" in response.headers) == (response.status_code == 503)
    labels = {"dialect": "toy", "operation": "toy", "outcome": outcome}
    assert toy.registry.get_sample_value("kibubu_api_requests_total", labels) == 1
    assert ("KeyError" in caplog.text, PHONE in caplog.text) == (outcome == "fault", False)


async def test_without_a_leader_it_lives_and_is_not_ready(toy: Toy) -> None:
    toy.nodes.failure = NotAppliedError()
    assert [(await toy.http.get(path)).status_code for path in ("/livez", "/healthz")] == [200, 503]


async def test_an_edge_whose_worker_has_failed_asks_to_be_restarted() -> None:
    async def fails(edge: Edge) -> None:
        raise KeyError

    async with started(Toy(workers=[fails]).app) as http:
        await asyncio.sleep(0)
        assert [(await http.get(path)).status_code for path in ("/livez", "/healthz")] == [503, 503]
