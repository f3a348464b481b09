"""A client that asks again pays once, with a key of its own or without."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace
from typing import Any

import pytest
from kibubu.business.v1.operations_pb2 import Answer, Submission

from api_edge.dialects.daraja import conversations, repeats
from kibubu_client import Client
from tests.api_edge.running import auth_of
from tests.api_edge.shop import OPENING_MINOR, Shop


@pytest.fixture(autouse=True)
def one_clock(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repeats, "time_ns", lambda: shop.town.now_ns)


async def test_the_same_content_is_a_retry_then_a_duplicate_then_the_next_payment(shop: Shop) -> None:
    shop.receiver.status = 503  # the business does not acknowledge the result
    for month in range(1, 8):
        (first,) = {answer.text for answer in await asyncio.gather(*(shop.converse() for _ in range(3)))}
        receipt = (await shop.result())["TransactionID"]
        shop.town.pass_time(shop.api.leader, repeats.RETRY_S + 0.5)
        assert (await shop.converse()).text == first
        for seconds in (1, repeats.DUPLICATE_S - repeats.RETRY_S - 1):
            shop.town.pass_time(shop.api.leader, seconds)
            refused = await shop.converse()
            assert (refused.status_code, receipt in refused.text) == (409, True)
        assert shop.gained_minor == month * 5_000
        shop.town.pass_time(shop.api.leader, 1)


def use_key(shop: Shop, setting: str, **terms: Any) -> None:
    shop.http.auth = auth_of(shop.api.key([shop.paybill], "sandbox", repeats=setting, **terms))


@pytest.mark.parametrize("setting", ["REPEATS_RETRY", "REPEATS_REFUSE"])
async def test_an_equal_pay_out_after_the_first_result_is_refused_with_its_receipt(shop: Shop, setting: str) -> None:
    use_key(shop, setting)
    await shop.converse()
    receipt = (await shop.result())["TransactionID"]
    refused = await shop.converse()
    assert (refused.status_code, refused.headers["Kibubu-Applied"], receipt in refused.text) == (409, "no", True)
    assert shop.gained_minor == 5_000


async def test_a_key_that_pays_repeats_does_so_once_the_first_result_is_acknowledged(shop: Shop) -> None:
    use_key(shop, "REPEATS_PAY")
    for count, status in enumerate((200, 200, 200, 503), 1):
        shop.receiver.status = status
        accepted = (await shop.converse()).json()
        assert (await shop.result())["ConversationID"] == accepted["ConversationID"]
        assert shop.gained_minor == count * 5_000
    assert ((await shop.converse()).status_code, shop.gained_minor) == (409, 20_000)


@pytest.mark.parametrize(("setting", "status"), [("REPEATS_RETRY", 200), ("REPEATS_REFUSE", 409), ("REPEATS_PAY", 409)])
async def test_an_equal_pay_out_names_the_first_while_that_is_pending(shop: Shop, setting: str, status: int) -> None:
    use_key(shop, setting, approval_above_minor=0)
    first, second = [await shop.converse() for _ in range(2)]
    assert (second.status_code, first.json()["ConversationID"] in second.text) == (status, True)


@pytest.mark.parametrize(("setting", "status"), [("REPEATS_RETRY", 200), ("REPEATS_PAY", 409)])
async def test_a_retry_that_the_first_result_overtakes_is_still_a_retry(
    shop: Shop, monkeypatch: pytest.MonkeyPatch, setting: str, status: int
) -> None:
    use_key(shop, setting)
    arrival_ns, first = time.time_ns(), (await shop.converse()).json()
    await shop.result()
    monkeypatch.setattr(conversations, "time", SimpleNamespace(time_ns=lambda: arrival_ns))
    second = await shop.converse()
    assert (second.status_code, first["ConversationID"] in second.text, shop.gained_minor) == (status, True, 5_000)


async def test_a_call_that_the_edge_repeats_is_not_taken_for_a_second_request(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    submit = Client.submit_operation

    async def twice(client: Client, submission: Submission) -> Answer:
        await submit(client, submission)
        return await submit(client, submission)

    monkeypatch.setattr(Client, "submit_operation", twice)
    use_key(shop, "REPEATS_PAY")
    accepted = (await shop.converse()).json()
    assert ((await shop.result())["ConversationID"], shop.gained_minor) == (accepted["ConversationID"], 5_000)


async def test_what_has_failed_may_be_tried_again(shop: Shop) -> None:
    for minor, code in ((-OPENING_MINOR, 1), (OPENING_MINOR, 0)):
        shop.town.fund([(shop.paybill.account, minor)])
        await shop.converse()
        assert (await shop.result())["ResultCode"] == code
    await shop.converse(Occasion="bonus")
    assert (await shop.result())["ReferenceData"] == {"ReferenceItem": {"Key": "Occasion", "Value": "bonus"}}
    assert shop.gained_minor == 10_000


async def test_a_key_of_the_callers_holds_for_ever_at_every_edge(shop: Shop) -> None:
    first = await shop.converse(OriginatorConversationID="pay-1")
    assert (await shop.result())["OriginatorConversationID"] == "pay-1"
    shop.town.pass_time(shop.api.leader, 400 * 86_400)
    shop.http = shop.api.http
    shop.http.auth, shop.http.headers["Idempotency-Key"] = shop.auth, "pay-1"
    assert (await shop.converse()).json() == first.json()
    assert (await shop.converse(Amount=51)).json()["errorCode"] == "500.002.1001"
    assert shop.gained_minor == 5_000
