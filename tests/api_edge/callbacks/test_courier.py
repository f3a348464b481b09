"""From an operation to a receiver and back into the business's list, through node and edge, in a dialect of its own."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from kibubu.business.v1.callbacks_pb2 import Event, Parcel, Registration, Report, Verdict
from kibubu.business.v1.common_pb2 import REASON_REFUSED, Party
from kibubu.business.v1.operations_pb2 import Order, Pay, Submission
from prometheus_client import CollectorRegistry
from standardwebhooks import Webhook, WebhookVerificationError

from api_edge import app
from api_edge.callbacks.courier import Attempts, Courier
from api_edge.callbacks.sender import Sender
from api_edge.dialect_interface import Dialect, RenderedCallback, Response, json_bytes
from kibubu_client import InvalidRequestError
from tests.api_edge.callbacks.receiver import Receiver, receiving
from tests.api_edge.running import SETTINGS, Api, running_api

REFERENCE = "an invoice number longer than a record's"


def render(event: Event) -> RenderedCallback | None:
    operation = event.operation
    fields = {
        "theirs": operation.idempotency_key or event.validation.reference,
        "receipt": operation.transaction.receipt,
        "reason": operation.refusal.reason,
    }
    return None if operation.idempotency_key == "quiet" else RenderedCallback(json_bytes(fields), "PUT")


PLAIN = Dialect(
    "plain", "Plain", (), lambda refusal, request: Response(400), dict, render_callback=render,
    read_validation=lambda body: Verdict(accepted=body == b"yes"),
)  # fmt: skip


class Shop:
    def __init__(self, api: Api, receiver: Receiver) -> None:
        self.api, self.receiver, self.client = api, receiver, api.client("api")

    async def pay(self, key: str, dialect: str = "plain") -> None:
        """From its till to its paybill."""
        payee = Party(kind="paybill", number=self.api.paybill.number)
        order = Order(pay=Pay(payee=payee, amount_minor=10_000, currency="KES", reference=REFERENCE))
        submission = Submission(
            credential=self.api.credential, dialect=dialect, idempotency_key=key, order=order,
            callback_url=self.receiver.url,
        )  # fmt: skip
        assert not (await self.client.submit_operation(submission)).HasField("refusal")

    async def call(self, method: str, path: str, body: object = None, status: int = 200) -> Any:
        response = await self.api.http.request(method, f"/kibubu/v1{path}", json=body, auth=self.api.auth)
        assert response.status_code == status, response.text
        return response.json()

    async def delivery(self, number: int, **wanted: object) -> Any:
        """Once it is so."""
        async with asyncio.timeout(60):
            while True:
                found = (await self.api.http.get(f"/kibubu/v1/deliveries/{number}", auth=self.api.auth)).json()
                if wanted.items() <= found.items():
                    return found
                await asyncio.sleep(0.01)


@pytest.fixture
async def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Shop]:
    monkeypatch.setattr(app, "discover", lambda: {"plain": PLAIN})
    async with receiving() as receiver, running_api(tmp_path) as api:
        yield Shop(api, receiver)


async def test_the_conventions_library_verifies_it_with_either_secret(shop: Shop) -> None:
    (oldest,) = (await shop.call("GET", "/signing-secrets"))["secrets"]
    await shop.call("POST", "/signing-secrets", {"overlap_s": 0})
    new, old = (await shop.call("POST", "/signing-secrets"))["secrets"]
    await shop.pay("order-ü")
    method, _, headers, body = await shop.receiver.next()
    for one in (new, old):
        verified = Webhook(one["secret"]).verify(body, headers)
        assert (method, verified["theirs"], len(verified["receipt"])) == ("PUT", "order-ü", 10)
    for secret, content in ((oldest, body), (new, body + b" ")):
        with pytest.raises(WebhookVerificationError):
            Webhook(secret["secret"]).verify(content, headers)


async def test_a_business_sees_what_happened_and_has_it_sent_again_by_another_edge(shop: Shop) -> None:
    shop.receiver.status, shop.receiver.answer = 410, b"gone \xff"
    await shop.pay("order-1")
    first, (attempt,) = await shop.receiver.next(), (await shop.delivery(1, state="switched_off"))["attempts"]
    assert attempt["sent"] == {"method": "PUT", "url": shop.receiver.url, "body": first.body.decode()}
    assert attempt["answer"] == {"status": 410, "body": "gone \ufffd"}
    await shop.api.app.process_shutdown()
    _, shop.api.http = await shop.api.new_edge()
    shop.receiver.status = 204
    await shop.call("POST", "/deliveries/1/resend", status=409)
    await shop.call("POST", "/callback-addresses/switch-on", {"url": shop.receiver.url})
    (listed,) = (await shop.call("GET", "/deliveries?state=switched_off"))["deliveries"]
    assert await shop.call("POST", "/deliveries/resend", {"since": listed["create_time"]}, 202) == {"queued": 1}
    again = await shop.receiver.next()
    assert (again.body, again.headers["webhook-id"]) == (first.body, first.headers["webhook-id"])
    await shop.delivery(1, state="delivered", attempt_count=2)
    for path, field in (("?since=today", "since"), ("?limit=101", "limit"), ("?state=x", "state"), ("/0", "number")):
        assert (await shop.call("GET", f"/deliveries{path}", status=400))["field"] == field


async def test_a_dialect_that_this_edge_lacks_is_tried_again_and_a_quiet_one_is_not(shop: Shop) -> None:
    await shop.pay("order-1", dialect="newer")
    await shop.delivery(1, state="pending", attempt_count=1)
    await shop.pay("quiet")
    await shop.delivery(2, state="skipped")
    labels = {"dialect": "unknown", "outcome": "not_rendered"}
    assert shop.api.registry.get_sample_value("kibubu_api_callbacks_total", labels) == 1
    with pytest.raises(InvalidRequestError, match="may not call"):
        await shop.api.phone.claim_parcels(1, 1)


async def test_a_payees_no_ends_the_operation_until_its_addresses_are_removed(shop: Shop) -> None:
    registration = Registration(dialect="plain", validation_url=shop.receiver.url + "/check", accepts_by_default=True)
    await shop.client.register_addresses(shop.api.credential, shop.api.paybill.account, registration)
    await shop.pay("order-1")
    question, outcome = await shop.receiver.next(), await shop.receiver.next()
    assert (question.path, json.loads(question.body)["theirs"]) == ("/check", REFERENCE)
    assert json.loads(outcome.body) == {"theirs": "order-1", "receipt": "", "reason": REASON_REFUSED}
    path = f"/callback-addresses/paybill/{shop.api.paybill.number}"
    assert (await shop.call("GET", path))["validation_url"] == registration.validation_url
    await shop.call("DELETE", path)
    await shop.pay("order-2")
    assert json.loads((await shop.receiver.next()).body)["receipt"]


async def test_an_edge_keeps_half_its_room_from_slow_receivers_and_reports_before_it_stops() -> None:
    rooms, reported = [], []

    class Leader:
        async def claim_parcels(self, room: int, room_for_slow: int) -> list[Parcel]:
            rooms.append((room, room_for_slow))
            if not room:
                raise asyncio.CancelledError
            return [Parcel()]

        async def report_attempts(self, reports: list[Report]) -> None:
            reported.append(len(reports))

    leader: Any = Leader()
    with pytest.raises(asyncio.CancelledError):
        await Courier(leader, lambda parcel: asyncio.sleep(0, Report()), in_flight_max=4).run()
    assert (rooms, reported) == ([(4, 2), (3, 1), (2, 0), (1, 0), (0, 0)], [4])


async def test_an_authorisation_code_is_sent_but_not_reported() -> None:
    dialect = replace(PLAIN, render_callback=lambda event: RenderedCallback(event.operation.consent.code.encode()))
    async with receiving() as receiver, aclosing(Sender(SETTINGS.callbacks)) as sender:
        parcel = Parcel(event=Event(dialect="plain", url=receiver.url), timeout_ms=60_000)
        parcel.event.operation.consent.code, receiver.answer = "48151623", b"got 48151623"
        kept = (await Attempts([dialect], CollectorRegistry()).make(sender, parcel)).attempt
        assert ((await receiver.next()).body, kept.body, kept.answer) == (b"48151623", b"********", b"got ********")
