"""Sends airtime through Reloadly.

Each top-up carries the payment's ID as `customIdentifier`, so its status can be queried even if the answer was lost.
"""

from __future__ import annotations

import asyncio
import re
import time
from http import HTTPStatus
from typing import Annotated, Any

import msgspec
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Meta, Struct
from yarl import URL

from connectors.adapter import (
    Adapter,
    BaseUrl,
    MakeAdapter,
    PartnerTable,
    Result,
    amount_of,
    minor_of,
    text_secret,
    unknown,
)
from connectors.provider_http import Answer, NotSentError, ProviderHttp, Request, read_json
from kibubu_client.phones import country_of, currency_of_phone
from kibubu_process.settings import FilePath, Text

_OUTCOMES = {
    "PROCESSING": pb.OUTCOME_ACCEPTED,
    "SUCCESSFUL": pb.OUTCOME_SETTLED,
    "FAILED": pb.OUTCOME_FAILED,
    "REFUNDED": pb.OUTCOME_REVERSED,
}
# The error codes that rule out a delivery, and whether each would affect other payments too.
# CUSTOM_IDENTIFIER_ALREADY_USED is not among them, because it does not say how the first request ended.
_REFUSALS = {"PHONE_RECENTLY_RECHARGED": False, "INVALID_AMOUNT_FOR_OPERATOR": False, "INSUFFICIENT_BALANCE": True}
_JSON = {"Content-Type": "application/json"}
_PAYMENT_ID = re.compile(r"[0-9a-f]{32}")
_encode = msgspec.json.Encoder(decimal_format="number").encode


class ReloadlyTable(PartnerTable, frozen=True, kw_only=True, tag="reloadly"):
    auth_url: Annotated[BaseUrl, "The base URL of the service that issues access tokens."]
    client_id: Annotated[Text, "The client ID of your Reloadly account."]
    client_secret_file: Annotated[FilePath, "The file with that account's client secret."]

    def load(self, key: str) -> MakeAdapter:
        secret = text_secret(self.client_secret_file, f"{key}.client_secret_file")
        return lambda http, leader: Reloadly(http, self, secret)


class _Token(Struct):
    access_token: Annotated[str, Meta(pattern=r"\A[!-~]+\Z")]
    expires_in: Annotated[int, Meta(ge=0, le=2**31)] = 3_600


class _Operator(Struct, rename="camel"):
    operator_id: int


class _Transaction(Struct, rename="camel"):
    transaction_id: int | None = None
    custom_identifier: str | None = None
    status: str | None = None
    discount: Any = None
    discount_currency_code: Any = None  # that of the Reloadly account


class _Status(_Transaction):
    transaction: _Transaction | None = None


class _Event(_Status):
    data: _Status | None = None


class _Page(Struct):
    content: list[_Transaction]


class _Problem(Struct, rename="camel"):
    error_code: str


class Reloadly(Adapter):
    deliveries = frozenset({"airtime"})

    def __init__(self, http: ProviderHttp, table: ReloadlyTable, secret: str) -> None:
        self._http, self._url = http, URL(table.url)
        login = {
            "client_id": table.client_id, "client_secret": secret, "grant_type": "client_credentials",
            "audience": table.url.rstrip("/"),
        }  # fmt: skip
        self._login = Request("POST", URL(table.auth_url) / "oauth/token", _JSON, _encode(login))
        self._logging_in: asyncio.Task[None] | None = None
        self._token, self._renew_at_s = "", 0.0

    async def prepare_send(self, claim: pb.Claim) -> Request:
        msisdn, country = claim.airtime.msisdn, country_of(claim.airtime.msisdn)
        if currency_of_phone(msisdn) != claim.currency:  # The provider would read the amount in the number's currency.
            raise NotSentError(f"the number's country does not use {claim.currency}", is_fault=False)
        answer = await self._get(self._url / f"operators/auto-detect/phone/{msisdn}/countries/{country}")
        operator = read_json(answer.body, _Operator) if answer.is_success else None
        if operator is None:
            is_about_number = answer.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND)
            raise NotSentError(f"HTTP {answer.status} instead of the number's network", is_fault=not is_about_number)
        top_up = {
            "operatorId": operator.operator_id,
            "amount": amount_of(claim),
            "useLocalAmount": True,  # Otherwise the amount is in the currency of the Reloadly account.
            "customIdentifier": claim.payment_id.hex(),
            "recipientPhone": {"countryCode": country, "number": msisdn},
        }
        return Request("POST", self._url / "topups", await self._headers() | _JSON, _encode(top_up))

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        if answer.status == HTTPStatus.UNAUTHORIZED:
            self._renew_at_s = 0.0
            return Result(pb.OUTCOME_FAILED, "HTTP 401: the provider refused the access token", is_fault=True)
        if answer.is_success and (sent := read_json(answer.body, _Transaction)):
            return _result(claim, sent, sent.status)
        problem = read_json(answer.body, _Problem)
        if problem and problem.error_code in _REFUSALS and 400 <= answer.status < 500:
            return Result(pb.OUTCOME_FAILED, problem.error_code, is_fault=_REFUSALS[problem.error_code])
        return unknown(f"HTTP {answer.status} {problem.error_code if problem else 'without a readable result'}")

    async def query(self, claim: pb.Claim) -> Result:
        if claim.provider_reference.isdecimal():
            return read_status(claim, await self._get(self._url / f"topups/{claim.provider_reference}/status"))
        url = self._url / "topups/reports/transactions" % {"customIdentifier": claim.payment_id.hex()}
        return read_search(claim, await self._get(url))

    def read_callback(self, body: bytes) -> pb.QueryRequest | None:
        if (event := read_json(body, _Event)) is None:
            return None
        status = event.data or event
        named = status.transaction or status
        if _PAYMENT_ID.fullmatch(identifier := named.custom_identifier or ""):
            return pb.QueryRequest(payment_id=bytes.fromhex(identifier))
        return pb.QueryRequest(provider_reference=str(named.transaction_id)) if named.transaction_id else None

    async def _get(self, url: URL) -> Answer:
        """Make a call that moves no money, and repeat it once with a new token if the old one was refused."""
        answer = await self._http.call(Request("GET", url, await self._headers()))
        if answer.status != HTTPStatus.UNAUTHORIZED:
            return answer
        self._renew_at_s = 0.0
        return await self._http.call(Request("GET", url, await self._headers()))

    async def _headers(self) -> dict[str, str]:
        if time.monotonic() >= self._renew_at_s:
            if self._logging_in is None or self._logging_in.done():  # Concurrent calls share one login.
                self._logging_in = asyncio.create_task(self._log_in())
            await self._logging_in
        return {"Authorization": f"Bearer {self._token}", "Accept": "application/com.reloadly.topups-v1+json"}

    async def _log_in(self) -> None:
        answer = await self._http.call(self._login)
        token = read_json(answer.body, _Token) if answer.is_success else None
        if token is None:
            raise NotSentError(f"HTTP {answer.status} instead of an access token")
        self._token, self._renew_at_s = token.access_token, time.monotonic() + token.expires_in / 2


def read_status(claim: pb.Claim, answer: Answer) -> Result:
    found = read_json(answer.body, _Status) if answer.is_success else None
    if found is None:
        return unknown(f"HTTP {answer.status} without a readable status")
    return _result(claim, found.transaction or found, found.status)


def read_search(claim: pb.Claim, answer: Answer) -> Result:
    page = read_json(answer.body, _Page) if answer.is_success else None
    if page is None:
        return unknown(f"HTTP {answer.status} without a readable list of transactions")
    own = [one for one in page.content if one.custom_identifier == claim.payment_id.hex()]
    if len(own) != 1:
        return Result(pb.OUTCOME_UNKNOWN, f"the provider lists {len(own)} transactions for this payment")
    return _result(claim, own[0], own[0].status)


def _result(claim: pb.Claim, transaction: _Transaction, status: str | None) -> Result:
    if transaction.custom_identifier not in (None, claim.payment_id.hex()):
        return unknown("the answer is about another payment")
    outcome = _OUTCOMES.get(status or "", pb.OUTCOME_UNKNOWN)
    reference = str(transaction.transaction_id or "")
    discount = str(transaction.discount) if transaction.discount_currency_code == claim.currency else ""
    return Result(
        outcome, status or "the answer has no status", reference, is_fault=outcome == pb.OUTCOME_UNKNOWN,
        discount_minor=minor_of(discount, claim.currency, rounds_down=True) or 0,
    )  # fmt: skip
