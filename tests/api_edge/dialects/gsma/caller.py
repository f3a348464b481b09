"""A business's program that speaks this dialect, and its customer's phone. Every answer, and the callback of every
request that has ended, is checked by the specification's schemas."""

from __future__ import annotations

import asyncio
import json
import os
import re
from functools import cache
from typing import Any
from uuid import UUID

import httpx
import jsonschema_rs
from kibubu.business.v1.accounts_pb2 import PresentBill
from kibubu.business.v1.callbacks_pb2 import Event
from kibubu.business.v1.common_pb2 import Party as Named
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Lookup, Operation, Order, Submission
from kibubu.consents.v1 import consents_pb2 as consents
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_REQUEST, MakePaymentRequest, Payment

from api_edge.dialects.gsma import PREFIXES, render_callback
from api_edge.dialects.gsma.interface import ENDPOINTS, SCHEMAS, Json
from cluster.setup.demo import CUSTOMERS_FILE, TIERS_FILE
from tests.api_edge.running import Api
from tests.service.one_node import PIN
from tests.service.town import CURRENCY, Party

BASE = PREFIXES[0]
OWN_REFERENCE = "requestingOrganisationTransactionReference"


@cache
def validator(name: str) -> Any:
    schema = {"allOf": [{"$ref": f"#/components/schemas/{name}"}], "components": {"schemas": SCHEMAS}}
    return jsonschema_rs.Draft4Validator(schema, validate_formats=True)


def operation_name(method: str, path: str) -> str:
    fitting = [
        name
        for name, one in ENDPOINTS.items()
        if one.method == method and re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", one.path), path.partition("?")[0])
    ]
    return min(fitting, key=lambda name: ENDPOINTS[name].path.count("{"))


def ids(party: Party) -> list[Json]:
    return named("accountid", party.number) if party.number else named("msisdn", f"+{party.phone}")


def named(key: str, value: str) -> list[Json]:
    return [{"key": key, "value": value}]


def payment(payer: Party, payee: Party, amount: str = "150.00", **more: Any) -> Json:
    parties = {"debitParty": ids(payer), "creditParty": ids(payee)}
    return {"amount": amount, "currency": CURRENCY[payer.ledger], **parties, **more}


def registration(phone: str, id_type: str = "nationalidcard") -> Json:
    kyc = {
        "subjectName": {"firstName": "Neema", "lastName": "Atieno"},
        "dateOfBirth": "1990-12-31",
        "idDocument": [{"idType": id_type, "idNumber": f"2345{phone[-4:]}"}],
    }
    holder = {"accountRelationship": "accountholder", "identityKyc": kyc}
    return {"accountIdentifiers": named("msisdn", phone), "identity": [holder]}


def patch(**changes: str) -> list[Json]:
    return [{"op": "replace", "path": f"/{name}", "value": value} for name, value in changes.items()]


def fault(error: Json) -> tuple[str, str]:
    """The code and the field."""
    return error["errorCode"], {one["key"]: one["value"] for one in error["errorParameters"]}.get("field", "")


class Caller:
    def __init__(self, api: Api) -> None:
        self.api = api
        api.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
        api.town.document("customers", "KES", CUSTOMERS_FILE.read_bytes())  # agents may register
        self.succeeded: set[str] = set()  # operations of the specification; a 202 counts once it has completed
        self.separator = "/"  # or "@": the two ways to name an account in a path
        self._accepted: dict[str, str] = {}

    def path(self, party: Party) -> str:
        return "/accounts/" + self.separator.join(ids(party)[0].values())

    async def send(self, method: str, path: str, body: Any = None, **options: Any) -> httpx.Response:
        response = await self.api.http.request(method, BASE + path, json=body, **({"auth": self.api.auth} | options))
        name = operation_name(method, path)
        if response.is_error:
            validator("errorObject").validate(response.json())
            return response
        if response.status_code != 204:
            _check(name, response)
        if response.status_code == 202:
            self._accepted[response.json()["serverCorrelationId"]] = name
        elif response.content != b"[]":
            self.succeeded.add(name)
        return response

    async def get(self, path: str, **options: Any) -> Any:
        response = await self.send("GET", path, **options)
        assert response.status_code == 200, response.text
        return response.json()

    async def refusal(self, method: str, path: str, body: Any = None, **options: Any) -> tuple[int, str, str]:
        response = await self.send(method, path, body, **options)
        assert response.is_error, response.text
        return response.status_code, *fault(response.json())

    async def begin(self, path: str, body: Any, **options: Any) -> Json:
        """A list is a PATCH. Returns the request state."""
        response = await self.send("PATCH" if isinstance(body, list) else "POST", path, body, **options)
        assert (response.status_code, response.json().get("status")) == (202, "pending"), response.text
        return dict(response.json())

    async def state(self, first: Json) -> Any:
        return await self.get(f"/requeststates/{first['serverCorrelationId']}")

    async def stored(self, first: Json) -> Operation:
        lookup = Lookup(credential=self.api.credential, operation_id=UUID(first["serverCorrelationId"]).bytes)
        return (await self.api.app.pipeline.edge.client.get_operation(lookup)).operation

    async def end(self, first: Json, status: str = "completed") -> Any:
        """Waits for it, and returns the body of its callback."""
        async with asyncio.timeout(60):
            while (state := await self.state(first))["status"] == "pending":
                await asyncio.sleep(0.01)
        assert (state["status"], state["objectReference"]) == (status, first["objectReference"]), state
        rendered = render_callback(Event(operation=await self.stored(first)))
        assert rendered is not None
        body, name = json.loads(rendered.body), self._accepted[first["serverCorrelationId"]]
        for schema in ["errorObject", "requestStateObject"] if status == "failed" else [ENDPOINTS[name].callback]:
            validator(schema).validate(body)
        if status == "completed":
            self.succeeded.add(name)
        return body

    async def done(self, path: str, body: Any, **options: Any) -> Any:
        return await self.end(await self.begin(path, body, **options))

    async def failed(self, path: str, body: Any, **options: Any) -> tuple[str, str]:
        return fault(await self.end(await self.begin(path, body, **options), "failed"))

    async def enter_pin(self, first: Json, pin: str = PIN) -> None:
        operation = await self.stored(first)
        assert operation.request_number, operation.refusal
        request = Payment(
            payment_id=os.urandom(16),
            kind=PAYMENT_KIND_PAY_REQUEST,
            payer_msisdn=operation.transaction.payer.number,
            currency=operation.transaction.currency,
            original_payment_id=operation.operation_id,
        )
        await self.api.phone.pay(MakePaymentRequest(payment=request, pin=pin))

    async def paid(self, path: str, body: Json, **options: Any) -> Any:
        """By the customer, who is asked on the phone."""
        first = await self.begin(path, body, **options)
        await self.enter_pin(first)
        return await self.end(first)

    async def approved(self, path: str, body: Any) -> Any:
        """A mandate, link or code, by the customer."""
        first, phone = await self.begin(path, body), self.api.customer.phone
        assert (state := await self.state(first))["status"] == "pending", state
        newest, *_ = await self.api.phone.phone_consents(phone, "KES")
        await self.api.phone.approve_consent(
            consents.ApproveConsentRequest(
                request_id=os.urandom(16), msisdn=phone, currency="KES", number=newest.number, pin=PIN
            )
        )
        return await self.end(first)

    async def present_bill(self, reference: str, customer: Named | None = None) -> None:
        """Of KES 1,000, of which at least 100 are paid at a time."""
        bill = PresentBill(
            customer=customer or Named(kind="msisdn", number=self.api.customer.phone), reference=reference,
            amount_minor=100_000, minimum_minor=10_000, currency="KES", due_date="2030-01-31", description="Water",
        )  # fmt: skip
        order = Submission(credential=self.api.credential, idempotency_key=reference, order=Order(present_bill=bill))
        answer = await self.api.app.pipeline.edge.client.submit_operation(order)
        assert answer.operation.state == STATE_COMPLETED, answer


def _check(name: str, response: httpx.Response) -> None:
    """No member may be one that the specification does not name: GSMA's PHP client has no place for it."""
    endpoint, items = ENDPOINTS[name], [response.json()]
    assert response.status_code == endpoint.status
    assert endpoint.response is not None
    schema = endpoint.response.get("items", endpoint.response)["$ref"].rpartition("/")[2]
    if "limit" in endpoint.parameters:
        (items,) = items
        assert len(items) == int(response.headers["X-Records-Returned-Count"])
        assert len(items) <= int(response.headers["X-Records-Available-Count"])
    for item in items:
        validator(schema).validate(item)
        assert item.keys() <= SCHEMAS[schema]["properties"].keys()
