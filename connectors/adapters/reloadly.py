"""Sends airtime through Reloadly.

Each top-up carries the payment's ID as `customIdentifier`, so its status can be queried even if the answer was lost.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncIterator
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from http import HTTPStatus
from itertools import count
from typing import Annotated, Any

from kibubu.rails.v1 import rails_pb2 as pb
from msgspec import Meta, Struct
from msgspec.structs import replace
from yarl import URL

from connectors import provider_http
from connectors.adapter import (
    TOKEN_LENGTH_MAX,
    UNITS_LENGTH_MAX,
    Adapter,
    BaseUrl,
    MakeAdapter,
    PartnerTable,
    Result,
    StatementLine,
    amount_of,
    balance_of,
    minor_of,
    text_secret,
    unknown,
)
from connectors.provider_http import Answer, NotSentError, ProviderError, ProviderHttp, Request, json_bytes, read_json
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import country_of, currency_of_phone
from kibubu_shared.process.settings import FilePath, Text

_OUTCOMES = {
    "PROCESSING": pb.OUTCOME_ACCEPTED,
    "SUCCESSFUL": pb.OUTCOME_SETTLED,
    "FAILED": pb.OUTCOME_FAILED,
    "REFUNDED": pb.OUTCOME_REVERSED,
}
# The error codes that rule out a delivery, and whether each would affect other payments too.
# CUSTOM_IDENTIFIER_ALREADY_USED is not among them, because it does not say how the first request ended.
_NETWORK_IS_DOWN = "OPERATOR_UNAVAILABLE_OR_CURRENTLY_INACTIVE"  # the only one that is final with HTTP 503
_REFUSALS = dict.fromkeys((
    "COULD_NOT_AUTO_DETECT_OPERATOR", "COUNTRY_NOT_SUPPORTED", "INVALID_AMOUNT", "INVALID_AMOUNT_FOR_OPERATOR",
    "INVALID_INPUT_PROVIDED", "INVALID_LOCAL_AMOUNT_FOR_OPERATOR", "INVALID_PHONE_NUMBER", "INVALID_RECIPIENT_PHONE",
    "INVALID_SENDER_PHONE", "LOCAL_AMOUNTS_NOT_SUPPORTED_BY_OPERATOR", "OPERATOR_AND_RECIPIENT_PHONE_MISMATCH",
    "OPERATOR_NOT_IN_SERVICE", "PHONE_RECENTLY_RECHARGED", "TOPUP_TRANSACTION_FAILED",
    "TRANSACTION_CANNOT_BE_PROCESSED_AT_THE_MOMENT", _NETWORK_IS_DOWN,
), False) | dict.fromkeys((
    "ACCOUNT_NOT_FOUND", "INACTIVE_ACCOUNT", "INSUFFICIENT_BALANCE", "MAX_DAILY_TRANSACTION_AMOUNT_REACHED",
    "MAX_DAILY_TRANSACTION_COUNT_REACHED",
), True)  # fmt: skip
_VOUCHER_MEMO = "voucher"  # The network sells vouchers instead of crediting the phone.
DELIVERED_PERCENT_MIN = 99  # A currency conversion loses a little.
STATEMENT_PAGE_MAX = 200
_JSON = {"Content-Type": "application/json"}
_PAYMENT_ID = re.compile(r"[0-9a-f]{32}")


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
    pin: bool | None = None
    supports_local_amounts: bool | None = None
    sender_currency_code: str | None = None  # that of the Reloadly account


class _Balance(Struct, rename="camel"):
    balance: Any = None
    currency_code: str = ""


class _Transaction(Struct, rename="camel"):
    transaction_id: int | None = None
    custom_identifier: str | None = None
    status: str | None = None
    discount: Any = None
    discount_currency_code: Any = None  # that of the Reloadly account
    requested_amount: Any = None
    requested_amount_currency_code: Any = None
    delivered_amount: Any = None
    delivered_amount_currency_code: Any = None
    transaction_date: Any = None  # in UTC
    pin_detail: Any = None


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
        self._login = Request("POST", URL(table.auth_url) / "oauth/token", _JSON, json_bytes(login))
        self._logging_in: asyncio.Task[None] | None = None
        self._token, self._renew_at_s = "", 0.0

    async def prepare_send(self, claim: pb.Claim) -> Request:
        msisdn, country = claim.airtime.msisdn, country_of(claim.airtime.msisdn)
        if currency_of_phone(msisdn) != claim.currency:  # The provider would read the amount in the number's currency.
            raise NotSentError(f"the number's country does not use {claim.currency}", is_fault=False)
        answer = await self._get(self._url / f"operators/auto-detect/phone/{msisdn}/countries/{country}")
        if (operator := answer.result(_Operator)) is None:
            if (problem := read_json(answer.body, _Problem)) and problem.error_code in _REFUSALS:
                raise NotSentError(problem.error_code, is_fault=_REFUSALS[problem.error_code])
            is_about_number = answer.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND)
            raise NotSentError(f"HTTP {answer.status} instead of the number's network", is_fault=not is_about_number)
        is_local = operator.supports_local_amounts is not False
        if not is_local and operator.sender_currency_code != claim.currency:
            raise NotSentError(f"the number's network takes no amounts in {claim.currency}", is_fault=False)
        claim.memo = _VOUCHER_MEMO if operator.pin else ""
        top_up = {
            "operatorId": operator.operator_id,
            "amount": amount_of(claim),
            "useLocalAmount": is_local,  # Otherwise the amount is in the currency of the Reloadly account.
            "customIdentifier": claim.payment_id.hex(),
            "recipientPhone": {"countryCode": country, "number": msisdn},
        }
        return Request("POST", self._url / "topups", await self._headers() | _JSON, json_bytes(top_up))

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        if answer.status == HTTPStatus.UNAUTHORIZED:
            self._renew_at_s = 0.0
            return Result(pb.OUTCOME_FAILED, "HTTP 401: the provider refused the access token", is_fault=True)
        if sent := answer.result(_Transaction):
            return _result(claim, sent, sent.status)
        code = (read_json(answer.body, _Problem) or _Problem("without a readable result")).error_code
        if code in _REFUSALS and (400 <= answer.status < 500 or (answer.status, code) == (503, _NETWORK_IS_DOWN)):
            return Result(pb.OUTCOME_FAILED, code, is_fault=_REFUSALS[code])
        return Result(
            pb.OUTCOME_UNKNOWN, f"HTTP {answer.status} {code}", is_fault=code != "CUSTOM_IDENTIFIER_ALREADY_USED"
        )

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
        is_denied = (status.status or named.status) in ("FAILED", "REFUNDED")
        if _PAYMENT_ID.fullmatch(identifier := named.custom_identifier or ""):
            return pb.QueryRequest(payment_id=bytes.fromhex(identifier), denies_delivery=is_denied)
        if not named.transaction_id:
            return None
        return pb.QueryRequest(provider_reference=str(named.transaction_id), denies_delivery=is_denied)

    async def balance(self) -> pb.ReportedBalance:
        answer = await self._get(self._url / "accounts/balance")
        found = read_json(answer.body, _Balance) or _Balance()
        return balance_of(answer, str(found.balance), found.currency_code)

    async def statement(self, currency: str, first: date, last: date) -> AsyncIterator[StatementLine]:
        """The filter's time zone is not documented, so the request covers a further day on each side."""
        start, end = first - timedelta(days=1), last + timedelta(days=2)
        period = {"startDate": f"{start} 00:00:00", "endDate": f"{end} 00:00:00"}
        url, seen = self._url / "topups/reports/transactions" % period, set[int | None]()
        for number in count(1):
            answer = await self._get(
                url % {"page": number, "size": STATEMENT_PAGE_MAX}, 16 * provider_http.ANSWER_BYTES_MAX
            )
            if (page := answer.result(_Page)) is None:
                raise ProviderError(f"HTTP {answer.status} instead of page {number} of the statement")
            if not page.content:
                return
            if not (new := [one for one in page.content if one.transaction_id not in seen]):
                raise ProviderError(f"page {number} of the statement only repeats earlier transactions")
            seen.update(one.transaction_id for one in new)
            for one in new:
                if (line := _statement_line(one, currency)) is not None and first <= line.date <= last:
                    yield line

    async def _get(self, url: URL, bytes_max: int = provider_http.ANSWER_BYTES_MAX) -> Answer:
        """Make a call that moves no money, and repeat it once with a new token if the old one was refused."""
        answer = await self._http.call(Request("GET", url, await self._headers(), answer_bytes_max=bytes_max))
        if answer.status != HTTPStatus.UNAUTHORIZED:
            return answer
        self._renew_at_s = 0.0
        return await self._http.call(Request("GET", url, await self._headers(), answer_bytes_max=bytes_max))

    async def _headers(self) -> dict[str, str]:
        if time.monotonic() >= self._renew_at_s:
            if self._logging_in is None or self._logging_in.done():  # Concurrent calls share one login.
                self._logging_in = asyncio.create_task(self._log_in())
            await self._logging_in
        return {"Authorization": f"Bearer {self._token}", "Accept": "application/com.reloadly.topups-v1+json"}

    async def _log_in(self) -> None:
        answer = await self._http.call(self._login)
        if (token := answer.result(_Token)) is None:
            raise NotSentError(f"HTTP {answer.status} instead of an access token")
        self._token, self._renew_at_s = token.access_token, time.monotonic() + token.expires_in / 2


def read_status(claim: pb.Claim, answer: Answer) -> Result:
    if (found := answer.result(_Status)) is None:
        return unknown(f"HTTP {answer.status} without a readable status")
    return _result(claim, found.transaction or found, found.status)


def read_search(claim: pb.Claim, answer: Answer) -> Result:
    if (page := answer.result(_Page)) is None:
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
    result = Result(
        outcome, status or "the answer has no status", reference, is_fault=outcome == pb.OUTCOME_UNKNOWN,
        discount_minor=minor_of(discount, claim.currency, rounds_down=True) or 0,
    )  # fmt: skip
    return _delivery(claim, transaction, result) if outcome == pb.OUTCOME_SETTLED else result


def _delivery(claim: pb.Claim, transaction: _Transaction, settled: Result) -> Result:
    """Add the voucher to a successful top-up, or leave the payment to staff if the customer got too little."""
    voucher = transaction.pin_detail if isinstance(transaction.pin_detail, dict) else {}
    code, instruction = (str(voucher.get(name) or "").strip() for name in ("code", "info1"))
    if 0 < len(code) <= TOKEN_LENGTH_MAX:
        return replace(settled, tokens=(code,), units=instruction if len(instruction) <= UNITS_LENGTH_MAX else "")
    amount = str(transaction.delivered_amount) if transaction.delivered_amount_currency_code == claim.currency else ""
    delivered_minor = minor_of(amount, claim.currency, rounds_down=True)
    if code or claim.memo == _VOUCHER_MEMO:
        detail = "delivered, but without a usable voucher"
    elif delivered_minor is not None and 100 * delivered_minor < DELIVERED_PERCENT_MIN * claim.amount_minor:
        detail = f"delivered only {claim.currency} {amount}"
    else:
        return settled
    return replace(settled, outcome=pb.OUTCOME_ACCEPTED, detail=detail, is_incomplete=True)


def _statement_line(one: _Transaction, currency: str) -> StatementLine | None:
    """Return None for a top-up in another currency. Raises ProviderError, because a gap looks like a difference."""
    if (one.delivered_amount_currency_code or currency) != currency:
        return None
    text = str(one.requested_amount if one.requested_amount_currency_code == currency else one.delivered_amount)
    is_amount = minor_of(text, currency, rounds_down=True) is not None
    try:
        moment = datetime.fromisoformat(str(one.transaction_date))
    except ValueError as error:
        raise ProviderError(f"the transaction {one.transaction_id} has no readable date") from error
    if not one.transaction_id or one.status not in _OUTCOMES or (one.status == "SUCCESSFUL" and not is_amount):
        raise ProviderError(f"the transaction {one.transaction_id} has no readable ID, status or amount")
    day = moment.replace(tzinfo=moment.tzinfo or UTC).astimezone(clock_of(currency).zone).date()
    ours = _PAYMENT_ID.fullmatch(one.custom_identifier or "")
    amount = round(Decimal(text if is_amount else 0), CURRENCIES[currency].exponent)
    return StatementLine(
        day, ours[0] if ours else "", str(one.transaction_id), "out", amount, currency, one.status.lower()
    )
