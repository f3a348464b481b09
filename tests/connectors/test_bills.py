"""Bills through VTpass: the name check, tokens, and how each answer is read."""

from __future__ import annotations

import json
import random
import re
from typing import Any

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapters.vtpass import Vtpass, VtpassTable, read_holder, read_purchase, request_id_of, tokens_in
from connectors.provider_http import Answer, NotSentError, ProviderError
from connectors.simulator.bills import HOLDER, VTPASS, token_of
from connectors.simulator.network import Reply, Scenario
from tests.connectors.rig import Rig
from tests.connectors.test_answers import bodies

LAST_MINUTE_NS = 1_798_325_999 * 10**9  # 2026-12-26 23:59:59 in Lagos
CLAIM = pb.Claim(
    payment_id=bytes(range(16)), currency="NGN", amount_minor=100_050, create_time_ns=LAST_MINUTE_NS,
    bill=pb.Destination(code="power/prepaid", account="1111"),
)  # fmt: skip
A, B, C = "0123 4567 8901 2345 6789", "1111 2222 3333 4444 5555", "9999 8888 7777 6666 5555"
TRANSACTION = {"status": "delivered", "transactionId": "7", "commission": 1.5}
PURCHASE = {"code": "000", "requestId": request_id_of(CLAIM), "content": {"transactions": TRANSACTION}, "token": A}
TABLE = VtpassTable(url="http://127.0.0.1", api_key_file=None, secret_key_file=None, phone="1")


def answer(fields: Any) -> Answer:
    return Answer(200, json.dumps(fields).encode())


async def test_the_payer_sees_the_holder_of_the_meter(rig: Rig) -> None:
    assert (await rig.quote(VTPASS, "45010000001")).payee_name == HOLDER
    assert (await rig.quote(VTPASS, "45010000020")).payee_name == HOLDER  # with the code 020
    assert (await rig.quote(VTPASS, "45010000000")).status_name == "payee_not_found"


@pytest.mark.parametrize("reply", [Reply.NORMAL, Reply.LOSE_ANSWER])
async def test_the_payer_gets_all_tokens_in_order(rig: Rig, reply: Reply) -> None:
    rig.network.script = lambda _: (Scenario.DELIVER, reply)
    await rig.buy(VTPASS, 995)
    await rig.run_to_the_end()
    (order,) = rig.network.orders.values()
    (bought,) = (await rig.exchange.call("ListTokens", "edge/a", msisdn="0712000001", currency="KES")).tokens
    assert [one.replace(" ", "") for one in bought.tokens] == [token_of(order, one) for one in ("KCT1", "KCT2", "")]
    assert (bought.units, json.loads(rig.callback_answer.body)) == ("2.0 kWh", {"response": "success"})


async def test_the_request_id_comes_from_the_payments_time_and_expires_at_midnight() -> None:
    request = await Vtpass(None, TABLE, {}, lambda: LAST_MINUTE_NS).prepare_send(CLAIM)
    assert json.loads(request.body) == {
        "request_id": f"202612262359{CLAIM.payment_id.hex()}", "serviceID": "power", "variation_code": "prepaid",
        "billersCode": "1111", "amount": 1000.5, "phone": "1",
    }  # fmt: skip
    with pytest.raises(NotSentError, match="current day"):
        await Vtpass(None, TABLE, {}, lambda: LAST_MINUTE_NS + 10**9).prepare_send(CLAIM)
    with pytest.raises(NotSentError, match="is in NGN, not in KES"):
        await Vtpass(None, TABLE, {}).prepare_send(pb.Claim(currency="KES"))


@pytest.mark.parametrize(
    ("fields", "tokens"),
    [
        ({"purchased_code": f"Token : {A.replace(' ', '')}", "Token": A.replace(" ", "-")}, (A,)),
        ({"purchased_code": f"Token: {A} 79.9 kWh", "tokenAmount": 1000, "meter": "1" * 20}, (A,)),
        ({"token": "01234-56789-01234-56789"}, (A,)),
        ({"bonusToken": C, "mainToken": A, "resetToken": B}, (B, A, C)),
        ({"purchased_code": f"Token: {A}, KCT2: {C}, KCT1: {B}"}, (B, C, A)),
        ({"purchased_code": f"{A} {B}", "kct1": B}, (B, A)),
        ({"token": int(B.replace(" ", ""))}, (B,)),
        ({"token": A + "1", "Token": A[:-1], "purchased_code": None}, ()),
    ],
)
def test_every_token_is_found_once(fields: dict[str, Any], tokens: tuple[str, ...]) -> None:
    assert tokens_in(fields) == tokens


@pytest.mark.parametrize(
    ("code", "status", "after_send", "after_query"),
    [
        ("000", "delivered", "SETTLED", "SETTLED"), ("000", "pending", "ACCEPTED", "ACCEPTED"),
        ("000", None, "UNKNOWN", "UNKNOWN"), ("099", None, "ACCEPTED", "ACCEPTED"), ("016", None, "FAILED", "FAILED"),
        ("016", "delivered", "UNKNOWN", "UNKNOWN"), ("040", "reversed", "REVERSED", "REVERSED"),
        ("018", None, "FAILED", "UNKNOWN"), ("030", "pending", "UNKNOWN", "UNKNOWN"),
        ("001", "delivered", "SETTLED", "SETTLED"), ("044", "reversed", "REVERSED", "REVERSED"),
        ("019", None, "FAILED", "UNKNOWN"),
        *((code, None, "UNKNOWN", "UNKNOWN") for code in ("014", "015", "044", "083")),
    ],
)  # fmt: skip
def test_codes_and_statuses(code: str, status: str | None, after_send: str, after_query: str) -> None:
    body = answer(PURCHASE | {"code": code, "content": {"transactions": {"status": status}}})
    outcomes = [pb.Outcome.Name(read_purchase(CLAIM, body, is_send=one).outcome) for one in (True, False)]
    assert outcomes == [f"OUTCOME_{after_send}", f"OUTCOME_{after_query}"]


@pytest.mark.parametrize("tokens", ["", ", ".join(str(number) * 20 for number in range(5))])
def test_a_prepaid_purchase_is_not_charged_unless_all_its_tokens_reach_the_payer(tokens: str) -> None:
    assert read_purchase(CLAIM, answer(PURCHASE | {"token": tokens})).outcome == pb.OUTCOME_ACCEPTED


def test_the_name_check_reads_the_minimum_and_a_meter_that_cannot_vend() -> None:
    content = {"Customer_Name": "Holder", "Min_Purchase_Amount": "500"}
    assert read_holder(CLAIM, answer({"code": "000", "content": content})).amount_min_minor == 50_000
    refused = answer({"code": "000", "content": content | {"Can_Vend": "no"}})
    assert read_holder(CLAIM, refused).result == pb.LOOKUP_RESULT_REFUSED


def test_only_a_clear_answer_ends_a_purchase() -> None:
    chance, seen = random.Random(1), set()
    for code, status in (("000", "delivered"), ("016", "failed")):
        for body in bodies(PURCHASE | {"code": code, "content": {"transactions": {"status": status}}}, chance):
            http_status = chance.choice([200, 200, 302, 400, 500])
            result = read_purchase(CLAIM, Answer(http_status, body), is_send=True)
            result.report(CLAIM.payment_id).SerializeToString()
            seen.add(result.outcome)
            assert http_status == 200 or result.outcome == pb.OUTCOME_UNKNOWN
            if result.outcome == pb.OUTCOME_SETTLED:
                assert b'"delivered"' in body
                assert re.fullmatch(r"[0-9]{4}( [0-9]{4}){4}", *result.tokens)
            assert result.outcome != pb.OUTCOME_FAILED or re.search(rb'"(0(1[0-36-9]|2[0-8]|3[0-5]|91)|failed)"', body)
    assert {pb.OUTCOME_UNKNOWN, pb.OUTCOME_SETTLED, pb.OUTCOME_FAILED} <= seen


def test_any_name_check_or_webhook_is_read_or_refused() -> None:
    chance, results = random.Random(2), set()
    content = {"Customer_Name": "Holder", "WrongBillersCode": False, "Min_Purchase_Amount": 5, "error": ""}
    for body in bodies({"code": "000", "content": content}, chance):
        try:
            holder = read_holder(CLAIM, Answer(200, body))
        except ProviderError:
            holder = pb.LookupAnswer(result=pb.LOOKUP_RESULT_UNAVAILABLE)
        assert bool(holder.name) == (holder.result == pb.LOOKUP_RESULT_FOUND)
        results.add(holder.result)
    assert len(results) == 3
    queries = [Vtpass(None, TABLE, {}).read_callback(body) for body in bodies({"data": PURCHASE}, chance)]
    assert {one and len(one.payment_id) for one in queries} == {None, 16}
