"""The adapters read any answer without an exception, and end a payment only when the answer clearly says so."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from typing import Any
from urllib.parse import parse_qsl, urlencode

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapter import Result, amount_of
from connectors.adapters import africastalking, reloadly
from connectors.provider_http import Answer, NotSentError, json_bytes

CLAIM = pb.Claim(
    payment_id=bytes(range(16)), provider_reference="7", currency="KES", airtime=pb.Airtime(msisdn="254712000001")
)
OURS, URL = CLAIM.payment_id.hex(), "http://127.0.0.1:1"
FIRST = africastalking.AfricasTalking(
    None, africastalking.AfricasTalkingTable(url=URL, username="user", api_key_file=None), "key"
)
SECOND = reloadly.Reloadly(
    None, reloadly.ReloadlyTable(url=URL, auth_url=URL, client_id="id", client_secret_file=None), "secret"
)
Reader = Callable[[pb.Claim, Answer], Result]


def at_once(read_send: Any) -> Reader:
    """Make a plain function of a method that never has to wait."""

    def read(claim: pb.Claim, answer: Answer) -> Result:
        with pytest.raises(StopIteration) as ended:
            read_send(claim, answer).send(None)
        return ended.value.value

    return read


ENTRY = {"phoneNumber": "+254712000001", "status": "Sent", "requestId": "7", "errorMessage": "None"}
TRANSACTION = {"transactionId": 7, "customIdentifier": OURS, "status": "SUCCESSFUL"}
SAMPLES: dict[str, tuple[Reader, Any]] = {
    "africastalking send": (at_once(FIRST.read_send), {"errorMessage": "None", "numSent": 1, "responses": [ENTRY]}),
    "africastalking status": (africastalking.read_status, {"status": "Success", "data": ENTRY}),
    "reloadly send": (at_once(SECOND.read_send), TRANSACTION | {"errorCode": None}),
    "reloadly status": (reloadly.read_status, {"status": "SUCCESSFUL", "transaction": TRANSACTION}),
    "reloadly search": (reloadly.read_search, {"content": [TRANSACTION]}),
}
EVIDENCE = {
    pb.OUTCOME_SETTLED: (b'"Success"', b'"SUCCESSFUL"'),
    pb.OUTCOME_FAILED: (b'"Failed"', b'"FAILED"', b'"INSUFFICIENT_BALANCE"', b'"numSent": 0, "responses": []'),
    pb.OUTCOME_REVERSED: (b'"REFUNDED"',),
}
VALUES = [
    None, True, 0, -1, 10**30, 1.5, "", "None", "\ud800", "\x00é", [], {}, [[]], "Failed", "FAILED", "Success",
    "REFUNDED", "INSUFFICIENT_BALANCE", "failed", "CUSTOM_IDENTIFIER_ALREADY_USED",
]  # fmt: skip


def changed(value: Any, chance: random.Random) -> Any:
    if chance.random() < 0.15:
        return chance.choice(VALUES)
    if isinstance(value, dict):
        return {key: changed(one, chance) for key, one in value.items() if chance.random() > 0.1}
    if isinstance(value, list):
        return [changed(one, chance) for one in value * chance.choice([0, 1, 1, 1, 2])]
    return value


def bodies(sample: Any, chance: random.Random) -> list[bytes]:
    found = [b"", b'{"x":' + b"[" * 60_000, b'{"status":"\xff"}', b'{"transactionId":' + b"9" * 9_000 + b"}"]
    for _ in range(1_000):
        body = bytearray(json.dumps(changed(sample, chance)).encode())
        if chance.random() < 0.2:
            body[chance.randrange(len(body))] = chance.randrange(256)
        found.append(bytes(body[: chance.randrange(len(body))] if chance.random() < 0.1 else body))
    return found


@pytest.mark.parametrize("name", SAMPLES)
def test_only_a_clear_answer_ends_a_payment(name: str) -> None:
    (read, sample), chance, seen = SAMPLES[name], random.Random(name), set()
    for body in bodies(sample, chance):
        status = chance.choice([200, 200, 201, 302, 400, 404, 429, 500, 504])
        result = read(CLAIM, Answer(status, body))
        pb.Report(detail=result.detail, provider_reference=result.provider_reference).SerializeToString()
        seen.add(result.outcome)
        if result.outcome in EVIDENCE:
            assert any(word in body for word in EVIDENCE[result.outcome]), body
        if status >= 300 and not (name == "reloadly send" and status // 100 == 4 and b"INSUFFICIENT_BALANCE" in body):
            assert result.outcome == pb.OUTCOME_UNKNOWN, (status, body)
    assert {pb.OUTCOME_UNKNOWN, read(CLAIM, Answer(200, json.dumps(sample).encode())).outcome} <= seen
    assert len(seen) > 1


@pytest.mark.parametrize(("adapter", "sample"), [(FIRST, ENTRY), (SECOND, {"data": {"transaction": TRANSACTION}})])
def test_any_callback_names_a_payment_or_nothing(adapter: Any, sample: Any) -> None:
    queries = [adapter.read_callback(body) for body in bodies(sample, random.Random(1))]
    named = [one for one in queries if one is not None]
    assert 0 < len(named) < len(queries)
    assert all(one.SerializeToString() and len(one.payment_id) in (0, 16) for one in named)


@pytest.mark.parametrize(
    ("read", "body"),
    [
        (at_once(FIRST.read_send), {"responses": [ENTRY | {"status": "Failed", "errorMessage": "Duplicate request"}]}),
        (at_once(FIRST.read_send), {"responses": [ENTRY | {"status": "Failed", "phoneNumber": "+254712000002"}]}),
        (at_once(FIRST.read_send), {"responses": [ENTRY | {"status": "Postponed"}]}),
        (africastalking.read_status, {"status": "Failed", "errorMessage": "Not found"}),
        (africastalking.read_status, {"status": "Failed"}),
        (africastalking.read_status, {"status": "Success", "data": {}}),
        (africastalking.read_status, {"status": "Success", "requestId": "8"}),
        (at_once(SECOND.read_send), TRANSACTION | {"customIdentifier": "another"}),
        (reloadly.read_search, {"content": [TRANSACTION | {"customIdentifier": None}]}),
        (reloadly.read_search, {"content": [TRANSACTION | {"status": "FAILED"}, TRANSACTION]}),
    ],
)
def test_an_ambiguous_answer_is_unknown(read: Reader, body: Any) -> None:
    assert read(CLAIM, Answer(200, json.dumps(body).encode())).outcome == pb.OUTCOME_UNKNOWN


@pytest.mark.parametrize(("currency", "discount_minor"), [("KES", 205), ("USD", 0)])
def test_a_discount_is_reported_only_in_the_payments_currency(currency: str, discount_minor: int) -> None:
    first = {"responses": [ENTRY | {"discount": f"{currency} 2.0590"}]}
    second = TRANSACTION | {"discount": 2.059, "discountCurrencyCode": currency}
    for adapter, body in ((FIRST, first), (SECOND, second)):
        result = at_once(adapter.read_send)(CLAIM, Answer(200, json.dumps(body).encode()))
        assert result.discount_minor == discount_minor


def test_amounts_follow_the_currency() -> None:
    amounts = [str(amount_of(pb.Claim(amount_minor=1_050, currency=one))) for one in ("KES", "UGX")]
    assert amounts == ["10.50", "1050"]
    with pytest.raises(NotSentError, match="TND"):
        amount_of(pb.Claim(amount_minor=1_050, currency="TND"))


@pytest.mark.parametrize("msisdn", ["254712000001", "", '1"}, {0} &é=\\'])
@pytest.mark.parametrize(("currency", "amount"), [("KES", "KES 120.05"), ("UGX", "UGX 12005")])
async def test_africas_talking_gets_a_properly_quoted_form(msisdn: str, currency: str, amount: str) -> None:
    table = africastalking.AfricasTalkingTable(url=URL, username="a {b}&<>", api_key_file=None, retries_max=7)
    claim = pb.Claim(currency=currency, amount_minor=12_005, airtime=pb.Airtime(msisdn=msisdn))
    request = await africastalking.AfricasTalking(None, table, "key").prepare_send(claim)
    recipients = json_bytes([{"phoneNumber": f"+{msisdn}", "amount": amount}])
    assert request.body == urlencode({"username": "a {b}&<>", "recipients": recipients, "maxNumRetry": 7}).encode()


@pytest.mark.parametrize(
    "form", ["requestId=a%2Bb+c&status=Fail%65d", "request%49d=1=2&&status", "requestId=1&requestId=2&requestId=", "a"]
)
def test_a_form_callback_is_read_like_any_form(form: str) -> None:
    fields, query = dict(parse_qsl(form)), FIRST.read_callback(form.encode()) or pb.QueryRequest()
    assert query.provider_reference == fields.get("requestId", "")
    assert query.denies_delivery == (fields.get("status") == "Failed")
