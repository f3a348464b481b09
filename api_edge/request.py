"""Defines the request object that handlers receive, with the edge's settings and methods to call the nodes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any
from urllib.parse import parse_qsl

import falcon.asgi
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.accounts_pb2 import Account, GetAccountRequest
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Credential, Party
from kibubu.business.v1.keys_pb2 import CheckCredentialResponse, Key, Right
from kibubu.business.v1.operations_pb2 import Answer, Operation, Order, PersonalContext, Submission

from api_edge.callback_addresses import URL_CHARACTERS_MAX, AddressRules
from api_edge.callers import Callers, standard_credential
from api_edge.fields import Fields, read_json
from api_edge.limits import JSON_VALUES_MAX, URLS_REMEMBERED_MAX
from api_edge.refusals import RefusedError, invalid, not_found, unauthenticated
from api_edge.sandbox import Sandbox
from kibubu_client import Client
from kibubu_shared.process.addresses import Network, caller_address
from kibubu_shared.process.payment_tracing import TRACER, submission_span_id
from kibubu_shared.process.readiness import Readiness

ORDER_BYTES_MAX = 1_024 * 1_024  # a batch travels to the nodes in one message
_STEP_ROWS, _OVERLAP_ROWS = 200, 100  # 300 of the largest rows fit, each with six of the longest names
_NAME_BYTES_MAX = 160  # the nodes keep no more

PUSH_EXPIRE_S_DEFAULT = 60
KEY_HEADER = "Idempotency-Key"

_NO_CREDENTIAL, _NO_KEY = Credential(), Key()
_url_problem = lru_cache(URLS_REMEMBERED_MAX)(AddressRules.problem)  # most businesses always use the same URL


def take_slices(whole: Submission) -> list[Submission]:
    """Move the names of a large batch into the submissions that must precede it, and return those."""
    rows, named = whole.order.submit_batch.rows, whole.personal_context.named
    if not named or whole.order.ByteSize() + whole.personal_context.ByteSize() <= ORDER_BYTES_MAX:
        return []
    slices = []
    for first in range(0, len(rows), _STEP_ROWS):
        end = first + _STEP_ROWS + _OVERLAP_ROWS
        slices.append(Submission(
            credential=whole.credential, dialect=whole.dialect, idempotency_key=whole.idempotency_key,
            content=whole.content, is_content_whole=True,
            batch_slice=pb.BatchSlice(rows=rows[first:end], first_row=first, is_last=end >= len(rows)),
        ))  # fmt: skip
    for one in named:
        name = "".join(filter(str.isprintable, " ".join(one.name.split())))
        one.name = name.encode()[:_NAME_BYTES_MAX].decode(errors="ignore")
        for at in {one.row // _STEP_ROWS, max(one.row - _OVERLAP_ROWS, 0) // _STEP_ROWS}:
            slices[at].personal_context.named.append(one)
    whole.ClearField("personal_context")
    whole.order.submit_batch.was_sliced = True
    return [one for one in slices if one.ByteSize() <= ORDER_BYTES_MAX]  # A larger one has a row that is refused.


@dataclass(frozen=True, slots=True)
class EdgeSettings:
    callbacks: AddressRules = field(default_factory=AddressRules)
    is_sandbox: bool = False
    sandbox: Sandbox | None = None
    trusted_proxies: tuple[Network, ...] = ()
    prefixes: Mapping[str, Sequence[str]] = field(default_factory=dict)  # additional path prefixes, by dialect
    push_expire_s: int = PUSH_EXPIRE_S_DEFAULT


@dataclass(frozen=True, slots=True)
class Edge:
    """The long-lived objects that all requests of an edge share."""

    client: Client
    callers: Callers
    settings: EdgeSettings
    readiness: Readiness


class Request:
    """One HTTP request, with its caller's credential and API key.

    Methods raise RefusedError for invalid input. Those that call the nodes also raise the client's errors.
    """

    def __init__(self, http: falcon.asgi.Request, edge: Edge, dialect: str, params: Mapping[str, str]) -> None:
        self._http = http
        self.edge = edge
        self.dialect = dialect
        self.params = params  # the decoded path parameters
        self.body = b""
        self.credential, self.key = _NO_CREDENTIAL, _NO_KEY  # both stay empty on a public route
        self.json_values_max = JSON_VALUES_MAX
        self.has_submitted = False  # once set, no error response may claim that nothing happened

    @property
    def client(self) -> Client:
        return self.edge.client

    @property
    def is_sandbox(self) -> bool:
        return self.edge.settings.is_sandbox

    def require_sandbox(self) -> Sandbox:
        if self.edge.settings.sandbox is None:
            raise not_found("path", "only a sandbox has this operation")
        return self.edge.settings.sandbox

    @property
    def path(self) -> str:
        """Return the request's path, including the dialect's prefix."""
        return self._http.path

    def address(self) -> str:
        return caller_address(self._http.scope, self.edge.settings.trusted_proxies)

    def header(self, name: str) -> str:
        """Return a header's value, or "" if the header is absent."""
        return self._http.get_header(name) or ""

    def idempotency_key(self, default: str | None = None) -> str:
        return Fields({KEY_HEADER: self.header(KEY_HEADER)}).text(KEY_HEADER, default)

    def query(self) -> Fields:
        """Return the query parameters. A repeated parameter becomes a list, which the typed readers refuse."""
        return Fields(self._http.params)

    def json(self) -> Any:
        return read_json(self.body, self.json_values_max)

    def fields(self) -> Fields:
        return Fields(read_json(self.body, self.json_values_max))

    def form(self) -> Fields:
        try:
            return Fields(dict(parse_qsl(self.body.decode(), max_num_fields=self.json_values_max)))
        except ValueError:
            raise invalid("body", f"must be a form in UTF-8 of at most {self.json_values_max} fields") from None

    def checked_url(self, url: str, field: str) -> str:
        """Return the URL if it is empty or an allowed callback address. Otherwise raise RefusedError for `field`."""
        if url and (rule := _url_problem(self.edge.settings.callbacks, url[: URL_CHARACTERS_MAX + 1])):
            raise invalid(field, rule)
        return url

    async def token(self, credential: Credential | None = None) -> CheckCredentialResponse:
        """Issue a new access token for a key's ID and secret, by default those in the request's headers."""
        credential = credential or standard_credential(self)
        if credential is None:
            raise unauthenticated("must be Basic, with the key's ID and secret")
        return await self.edge.callers.token(credential, self.address)

    async def submit(
        self, order: Order, idempotency_key: str, *, callback_url: str = "", callback_field: str = "callback_url",
        context: bytes = b"", content: bytes = b"", keeps_refusals: bool = False, is_content_whole: bool = False,
        rights: Sequence[Right.ValueType] | None = None, attempt_id: bytes = b"", short_code: str = "",
        expire_s: int = 0, personal_context: PersonalContext | None = None,
    ) -> Answer:  # fmt: skip
        """Submit an order, and return once its operation is committed to the log.

        `callback_field` is the dialect's name for the callback URL, used in error messages.
        """
        submission = Submission(
            dialect=self.dialect, idempotency_key=idempotency_key, context=context, content=content,
            callback_url=self.checked_url(callback_url, callback_field), keeps_refusals=keeps_refusals,
            is_content_whole=is_content_whole, rights=rights, attempt_id=attempt_id, short_code=short_code,
            expire_s=expire_s, personal_context=personal_context,
        )  # fmt: skip
        submission.credential.CopyFrom(self.credential)  # the constructor would encode and decode them
        submission.order.CopyFrom(order)
        client, sandbox = self.edge.client, self.edge.settings.sandbox
        started_ns = time.time_ns() if TRACER.is_on else 0
        slices = await asyncio.to_thread(take_slices, submission) if order.HasField("submit_batch") else ()
        for one in (*slices, submission):  # If a slice is refused, the batch's own answer says so.
            answer = await (client.submit_operation(one) if sandbox is None else sandbox.submit(client, one))
        raise_refusal(answer)
        self.has_submitted = True
        if started_ns:
            self._note_submission(order, answer, started_ns)
        return answer

    def _note_submission(self, order: Order, answer: Answer, started_ns: int) -> None:
        """Record the submission as a trace span. The trace ID is the operation's ID, which its payment shares."""
        operation_id = answer.operation.operation_id
        span_id = 0 if answer.duplicate else submission_span_id(operation_id)
        step = TRACER.begin(operation_id, started_ns=started_ns, span_id=span_id)
        kind = order.WhichOneof("kind") or ""
        TRACER.end("submit", step, {"dialect": self.dialect, "order": kind, "duplicate": answer.duplicate})

    async def operation(
        self, *, operation_id: bytes | None = None, idempotency_key: str | None = None, receipt: str | None = None
    ) -> Operation:
        """Fetch an operation by its ID, its idempotency key or its receipt. Pass exactly one of them."""
        by: dict[str, Any] = {"operation_id": operation_id, "idempotency_key": idempotency_key, "receipt": receipt}
        answer = await self.client.get_operation(pb.Lookup(credential=self.credential, dialect=self.dialect, **by))
        return raise_refusal(answer).operation

    async def find_operation(self, absent: Collection[int] = (REASON_NOT_FOUND,), **by: Any) -> Operation | None:
        """Fetch an operation like `operation`, but return None if the reason for a refusal is in `absent`."""
        try:
            return await self.operation(**by)
        except RefusedError as error:
            if error.refusal.reason in absent:
                return None
            raise

    async def decide(self, operation_id: bytes, decision: pb.Decision.ValueType) -> Operation:
        order = pb.DecideOperationRequest(credential=self.credential, operation_id=operation_id, decision=decision)
        return raise_refusal(await self.client.decide_operation(order)).operation

    async def account(self, party: Party, currency: str = "", *, needs_balance: bool = False) -> Account:
        query = GetAccountRequest(
            credential=self.credential, account=party, currency=currency, needs_balance=needs_balance
        )
        return raise_refusal(await self.client.business_account(query)).account


def raise_refusal[Reply: Any](response: Reply) -> Reply:
    """Raise RefusedError if the `refusal` field of a node's response is set. Otherwise return the response."""
    if response.HasField("refusal"):
        raise RefusedError(response.refusal)
    return response
