"""Sends airtime through Africa's Talking.

The provider finds a transaction only by its own ID. If the answer to a send is lost, the status cannot be queried, and
the payment goes to review.
"""

from __future__ import annotations

import re
from functools import cache
from http import HTTPStatus
from typing import Annotated, Any
from urllib.parse import quote_plus, unquote_plus

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Struct
from yarl import URL

from connectors.adapter import (
    Adapter,
    MakeAdapter,
    PartnerTable,
    Result,
    amount_of,
    balance_of,
    minor_of,
    text_secret,
    unknown,
)
from connectors.provider_http import Answer, ProviderHttp, Request, json_bytes, read_json
from kibubu_shared.process.settings import FilePath, Text, between

_NOTHING = (None, "", "None")  # The provider writes an absent value as the text "None".
_ABOUT_OUR_ACCOUNT = re.compile("insufficient|not enabled", re.IGNORECASE)
# The provider lists no messages. One about its own failure or an earlier request does not rule out a delivery.
_UNDECIDED = re.compile("internal|unexpected|unknown error|exception|timed?.?out|idempoten|already", re.IGNORECASE)
_OUTCOMES = {
    "Queued": pb.OUTCOME_ACCEPTED,
    "Sent": pb.OUTCOME_ACCEPTED,  # handed to the network, but not yet delivered
    "Success": pb.OUTCOME_SETTLED,
    "Failed": pb.OUTCOME_FAILED,
}


class AfricasTalkingTable(PartnerTable, frozen=True, kw_only=True, tag="africastalking"):
    username: Annotated[Text, "The user name of your Africa's Talking account."]
    api_key_file: Annotated[FilePath, "The file with that account's API key."]
    bare_failed_is_final: Annotated[
        bool, "Whether to refund when a status query returns `Failed` without naming the transaction."
    ] = False
    retries_max: Annotated[
        int, between(1, 480), "The `maxNumRetry` that limits the provider's attempts to deliver."
    ] = 5

    def load(self, key: str) -> MakeAdapter:
        api_key = text_secret(self.api_key_file, f"{key}.api_key_file")
        return lambda http, leader: AfricasTalking(http, self, api_key)


class _Entry(Struct, rename="camel"):
    status: str | None = None
    request_id: str | None = None
    phone_number: str | None = None
    error_message: str | None = None
    discount: Any = None  # such as "KES 2.0000"


class _Sent(Struct, rename="camel"):
    responses: list[_Entry] | None = None
    num_sent: int | None = None
    error_message: str | None = None


class _Found(_Entry):
    data: _Entry | None = None


class _User(Struct, rename="pascal"):
    user_data: dict[str, Any] = {}


class AfricasTalking(Adapter):
    deliveries = frozenset({"airtime"})
    needs_timeouts = False

    def __init__(self, http: ProviderHttp, table: AfricasTalkingTable, api_key: str) -> None:
        self._http, self._url_of, self._username = http, cache(URL(table.url).joinpath), table.username
        self._bare_failed_is_final = table.bare_failed_is_final
        self._headers = {"apiKey": api_key, "Accept": "application/json"}
        # Quoting the JSON's punctuation for each payment would cost more than the rest of the request.
        recipients = "{}".join(map(quote_plus, ('[{"phoneNumber":"+', '","amount":"', " ", '"}]')))
        self._form = f"username={quote_plus(table.username)}&recipients={recipients}&maxNumRetry={table.retries_max}"

    async def prepare_send(self, claim: pb.Claim) -> Request:
        number = quote_plus(json_bytes(claim.airtime.msisdn)[1:-1])
        form = self._form.format(number, claim.currency, amount_of(claim))  # These two never need quoting.
        # Without a key, a second purchase of the same amount for the same number counts as a duplicate.
        headers = {"Idempotency-Key": claim.payment_id.hex(), "Content-Type": "application/x-www-form-urlencoded"}
        return Request("POST", self._url_of("version1/airtime/send"), self._headers | headers, form.encode())

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        if answer.status == HTTPStatus.UNAUTHORIZED:
            return Result(pb.OUTCOME_FAILED, "HTTP 401: the provider refused the API key", is_fault=True)
        if (sent := answer.result(_Sent)) is None:
            return unknown(f"HTTP {answer.status} without a readable result")
        entries, message = sent.responses or [], _text(sent.error_message)
        if "duplicate" in " ".join([message, *(_text(one.error_message) for one in entries)]).lower():
            return Result(pb.OUTCOME_UNKNOWN, "the provider reports a duplicate request")
        if len(entries) == 1:
            return _result(claim, entries[0])
        if message and sent.responses == [] and sent.num_sent == 0 and not _UNDECIDED.search(message):
            return Result(pb.OUTCOME_FAILED, message, is_fault=bool(_ABOUT_OUR_ACCOUNT.search(message)))
        return unknown(message or "the answer has no result for the recipient")

    async def balance(self) -> pb.ReportedBalance:
        answer = await self._get("version1/user")
        currency, _, amount = str((read_json(answer.body, _User) or _User()).user_data.get("balance")).partition(" ")
        return balance_of(answer, amount, currency)

    async def query(self, claim: pb.Claim) -> Result:
        if not claim.provider_reference:
            return Result(pb.OUTCOME_UNKNOWN, "the provider's ID is missing, so the status cannot be queried")
        answer = await self._get("query/transaction/find", transactionId=claim.provider_reference)
        return read_status(claim, answer, bare_failed_is_final=self._bare_failed_is_final)

    async def _get(self, path: str, **query: str) -> Answer:
        url = self._url_of(path).with_query(username=self._username, **query)
        return await self._http.call(Request("GET", url, self._headers))

    def read_callback(self, body: bytes) -> pb.QueryRequest | None:
        """The provider documents both JSON and a form."""
        if (entry := read_json(body, _Entry)) is None:
            fields = (one.partition("=") for one in body.decode(errors="replace").split("&"))
            form = {unquote_plus(name): value for name, _, value in fields if value}  # Only two values are decoded.
            entry = _Entry(unquote_plus(form.get("status", "")), unquote_plus(form.get("requestId", "")))
        if not entry.request_id:
            return None
        return pb.QueryRequest(provider_reference=entry.request_id, denies_delivery=entry.status == "Failed")


def read_status(claim: pb.Claim, answer: Answer, *, bare_failed_is_final: bool = False) -> Result:
    if (found := answer.result(_Found)) is None:
        return unknown(f"HTTP {answer.status} without a readable status")
    # Beside `data` or an error message, the outer status describes the search and not the delivery.
    if found.data is None and _text(found.error_message):
        return unknown(_text(found.error_message))
    entry = found.data or found
    if _text(entry.request_id) not in ("", claim.provider_reference):
        return unknown("the answer is about another transaction")
    is_bare = found.data is None and not _text(entry.request_id)
    if entry.status == "Failed" and is_bare and not bare_failed_is_final:  # It may mean that the search failed.
        return Result(pb.OUTCOME_UNKNOWN, "Failed, but the answer names no transaction")
    return _result(claim, entry)


def _result(claim: pb.Claim, entry: _Entry) -> Result:
    if entry.phone_number is not None and entry.phone_number.removeprefix("+") != claim.airtime.msisdn:
        return unknown("the answer is about another phone number")
    outcome = _OUTCOMES.get(entry.status or "", pb.OUTCOME_UNKNOWN)
    detail = _text(entry.error_message) or entry.status or "the answer has no status"
    is_fault = outcome == pb.OUTCOME_UNKNOWN or bool(_ABOUT_OUR_ACCOUNT.search(detail))
    currency, _, discount = str(entry.discount).partition(" ")
    discount_minor = minor_of(discount, currency, rounds_down=True) if currency == claim.currency else None
    return Result(outcome, detail, _text(entry.request_id), is_fault, discount_minor=discount_minor or 0)


def _text(value: str | None) -> str:
    return "" if value in _NOTHING else str(value)
