"""Every operation of Daraja and MTN, with each member and parameter of its example made wrong in each of many ways."""

from __future__ import annotations

import json
import re
import uuid
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

import httpx
import jsonschema_rs
import pytest

from api_edge.dialects import discover
from cluster.setup.products import QR_SAMPLE as SAMPLE
from node.products.qr.terms import TERMS
from tests.api_edge.shop import Shop

WRONG = (None, True, -1, 10**30, 1.005, [], {"a": 1}, "7", "\x00", "\ud800", "٣😀", "x" * 200, "9" * 3_000)
WRONG_TEXTS = ("7", "é", "x" * 300)
ALIASES = "/v[23]|/deposit"  # another path has the same handler
PARAMETERS = {"accountHolderIdType": "msisdn", "accountHolderId": "254700000001", "currency": "KES"}


def spoilt(example: object) -> Iterator[tuple[str, object]]:
    """With the name of what is wrong."""
    yield from (("", value) for value in WRONG)
    for name, member in example.items() if isinstance(example, dict) else ():
        yield from ((inner or name, example | {name: value}) for inner, value in spoilt(member))


def cases(shop: Shop, operation: dict[str, Any]) -> Iterator[tuple[str, object, dict[str, str]]]:
    example = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("example")
    text = json.dumps(example).replace("174379", shop.paybill.number).replace("600000", shop.till.number)
    body = json.loads(text.replace("254700000001", shop.phone).replace("http://127.0.0.1:7185", shop.receiver.url))
    yield "", body, {}
    yield from ((name, value, {}) for name, value in (spoilt(body) if body else ()))
    yield from ((one["name"], body, {one["name"]: value}) for one in operation["parameters"] for value in WRONG_TEXTS)


async def send(shop: Shop, method: str, path: str, body: object, changes: dict[str, str]) -> httpx.Response:
    values = PARAMETERS | dict.fromkeys(("X-Reference-Id", "referenceId"), str(uuid.uuid4())) | changes
    return await shop.http.request(
        method,
        path.format_map({name: quote(value) for name, value in values.items()}),
        params={"grant_type": values.get("grant_type", "client_credentials")},
        headers={name.encode(): value.encode() for name, value in values.items() if "-" in name},
        content=json.dumps(body),
    )


@pytest.mark.parametrize("dialect", ["daraja", "mtn"])
async def test_no_fault_and_no_answer_outside_the_document(shop: Shop, dialect: str) -> None:
    shop.town.document("qr", TERMS.check_document("", SAMPLE), SAMPLE)
    unnamed = set()
    for path, methods in discover()[dialect].openapi()["paths"].items():
        ((method, operation),) = methods.items()
        for field, body, changes in () if re.search(ALIASES, path) else cases(shop, operation):
            answer = await send(shop, method, path, body, changes)
            assert answer.status_code in (200, 201, 202, 400, 403, 404, 409, 413), (path, body, changes, answer.text)
            content = operation["responses"]["default" if answer.is_error else str(answer.status_code)]["content"]
            if content:
                schema = content["application/json"]["schema"] | {"additionalProperties": False}
                jsonschema_rs.validate(schema, answer.json())
            if answer.status_code in (400, 413) and field not in answer.text:
                unnamed.add((path, field, [*answer.json().values()][-1]))
    assert [one for one in unnamed if "body: " not in one[-1]] == []
