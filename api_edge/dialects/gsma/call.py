"""Represents a GSMA request that has been parsed against the specification, with helpers that all handlers use."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

import msgspec
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import Account, Window
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_REVERSE, Right
from kibubu.business.v1.operations_pb2 import Operation, Order, PersonalContext

from api_edge.dialect_interface import Response, json_bytes, json_response
from api_edge.dialects.gsma import formats
from api_edge.dialects.gsma.formats import Identifiers
from api_edge.dialects.gsma.interface import NAME, GsmaEndpoint, Json
from api_edge.dialects.gsma.readers import Reader
from api_edge.dialects.gsma.states import (
    GsmaContext,
    Resource,
    context_of,
    initial_state,
    named_parties,
    without_persons,
)
from api_edge.refusals import RefusedError
from api_edge.request import Request

LIMIT_DEFAULT, LIMIT_MAX = 50, 1_000
COUNT_IS_CUT = "X-Records-Count-Incomplete"
_TRANSIENT = (common.REASON_UNAVAILABLE, common.REASON_UNKNOWN_OUTCOME, common.REASON_RATE_LIMITED)
_canonical = msgspec.json.Encoder(order="sorted").encode


@dataclass(slots=True)
class Call:
    request: Request
    endpoint: GsmaEndpoint
    parameters: Json  # path, query and header parameters, under the specification's names
    body: Any

    @property
    def identifiers(self) -> Identifiers:
        """Return the account identifiers in the path, which gives them as `accountId` or as a type and an
        identifier.
        """
        if "identifier" in self.parameters:
            return [{"key": self.parameters["identifierType"], "value": self.parameters["identifier"]}]
        parts = [part.partition("@") for part in self.parameters.get("accountId", "").split("$") if part]
        return [{"key": key, "value": value} for key, _, value in parts]

    @property
    def account_id(self) -> str:
        return "$".join(f"{one['key']}@{one['value']}" for one in self.identifiers)

    @property
    def party(self) -> Party:
        party = formats.party_of(self.identifiers, "accountId")
        if (sandbox := self.request.edge.settings.sandbox) is not None:
            sandbox.replace_example_phone(party)
        return party

    @property
    def window(self) -> Window:
        limit = self.parameters.get("limit", LIMIT_DEFAULT)
        if not 1 <= limit <= LIMIT_MAX:
            raise formats.malformed("limit", f"must be from 1 to {LIMIT_MAX}")
        last_ns = formats.time_ns_of(self.parameters.get("toDateTime"))
        return Window(
            offset=self.parameters.get("offset", 0),
            limit=limit,
            from_time_ns=formats.time_ns_of(self.parameters.get("fromDateTime")),
            # includes items that responses show with exactly this time
            to_time_ns=last_ns and last_ns + formats.MILLISECOND_NS,
        )

    def changes(self, readers: Mapping[str, Reader]) -> Json:
        """Return the new values in a JSON Patch body, by member. Only the members in `readers` may be changed."""
        changes = {}
        for index, step in enumerate(self.body):
            name = step["path"].removeprefix("/")
            if name not in readers:
                raise formats.malformed(f"[{index}].path", "must be " + " or ".join(f"/{member}" for member in readers))
            changes[name] = readers[name](step["value"], name)
        return changes

    async def account(self, party: Party | None = None, *, needs_balance: bool = False) -> Account:
        """Fetch an account from the nodes, by default the account in the request's path."""
        return await self.request.account(party or self.party, needs_balance=needs_balance)

    async def require_account(self, party: Party | None = None) -> None:
        """Raise RefusedError (404) if the account does not exist, unless the request is a retry of a stored
        operation.
        """
        try:
            await self.account(party)
        except RefusedError:
            key = self.parameters.get("X-CorrelationID", "").lower()
            if not key or await self.find(idempotency_key=key) is None:
                raise

    async def find(self, **by: Any) -> Operation | None:
        return await self.request.find_operation((common.REASON_NOT_FOUND, common.REASON_INVALID), **by)

    async def operation(self, field: str, resource: Resource | None = None) -> Operation:
        """Return the GSMA operation whose ID is in the parameter `field`, or raise RefusedError (404).

        If `resource` is given, the operation must be one that created such a resource.
        """
        operation_id = formats.operation_id_of(self.parameters[field])
        operation = await self.find(operation_id=operation_id) if operation_id else None
        if operation is None or operation.dialect != NAME:
            raise formats.unknown(field)
        if resource and ((context := context_of(operation)).resource != resource or context.is_patch):
            raise formats.unknown(field)
        return operation

    async def accept(
        self, context: GsmaContext, translate: Callable[[], Order | Awaitable[Order]], short_code: str = ""
    ) -> Response:
        """Translate the request into an order, submit it, and respond 202 with its request state.

        A request that is valid by the specification but cannot be translated is stored as a failed operation, so that
        it has a request state and a callback like any other.
        """
        try:
            order = translate()
            if not isinstance(order, Order):
                order = await order
        except RefusedError as error:
            if error.refusal.reason in _TRANSIENT:
                raise
            order = Order(refused=error.refusal)
        content = _canonical((self.endpoint.method, self.endpoint.path, self.request.params, self.body))
        stored, personal_context = without_persons(context)
        if personal_context is not None and order.HasField("pay"):
            personal_context.named.extend(named_parties([self.body]))
        elif order.HasField("submit_batch") and (named := named_parties(self.body["transactions"])):
            personal_context = PersonalContext(named=named)
        answer = await self.request.submit(
            order,
            self.parameters.get("X-CorrelationID", "").lower() or os.urandom(16).hex(),
            callback_url=self.parameters.get("X-Callback-URL", ""),
            callback_field="X-Callback-URL",
            context=json_bytes(stored),
            personal_context=personal_context,
            content=hashlib.sha256(content).digest(),
            is_content_whole=True,
            keeps_refusals=True,
            rights=rights_for(context),
            short_code=short_code,
        )
        return json_response(202, initial_state(answer.operation, context))


class Counted(Protocol):
    available: int
    is_count_cut: bool


def list_response(items: list[Json], page: Counted) -> Response:
    counts = {"X-Records-Available-Count": str(page.available), "X-Records-Returned-Count": str(len(items))}
    return json_response(200, items, counts | ({COUNT_IS_CUT: "true"} if page.is_count_cut else {}))


def rights_for(context: GsmaContext) -> tuple[Right.ValueType, ...]:
    """Return the rights that a request needs, from its route and body alone.

    A request that cannot be translated is still stored as a failed operation with a signed callback. The nodes
    cannot see what such a request was for, so the edge passes these rights along.

    The key needs at least one of them.
    """
    match context.resource, context.echo.get("type"):
        case "batch", _:
            return (RIGHT_APPROVE,) if context.is_patch else (RIGHT_PAY_OUT,)
        case "account", _:
            return (RIGHT_PAY_OUT, RIGHT_APPROVE) if context.is_patch else (RIGHT_COLLECT,)
        case "mandate" | "code", _:
            return (RIGHT_COLLECT,)
        case "transaction", "reversal":
            return (RIGHT_REVERSE,)
        case "transaction", "adjustment" if "originalTransactionReference" in context.echo:
            return (RIGHT_REVERSE,)
        case "transaction" | "quotation", "disbursement" | "deposit" | "adjustment":
            return (RIGHT_PAY_OUT,)
        case "transaction", "inttransfer":  # a quotation for a customer's transfer needs only the right to collect
            return (RIGHT_PAY_OUT,)
    return RIGHT_COLLECT, RIGHT_PAY_OUT
