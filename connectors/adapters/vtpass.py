"""Pays bills through VTpass, and reads the prepaid electricity tokens from its answers.

A biller's `code` in the `rails` document is VTpass's service ID, optionally followed by a slash and a variation code.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from http import HTTPStatus
from typing import Annotated, Any

from kibubu.rails.v1 import rails_pb2 as pb
from yarl import URL

from connectors.adapter import (
    TOKENS_MAX,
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
from connectors.provider_http import Answer, NotSentError, ProviderError, ProviderHttp, Request, json_bytes, read_json
from kibubu_shared.process.settings import IS_CURRENCY, FilePath, OptionalPath, Text

_LAGOS = timezone(timedelta(hours=1))
_OUTCOMES = {  # by the answer's code and the transaction's status
    ("000", "initiated"): pb.OUTCOME_ACCEPTED,
    ("000", "pending"): pb.OUTCOME_ACCEPTED,
    ("000", "delivered"): pb.OUTCOME_SETTLED,
    ("000", "reversed"): pb.OUTCOME_REVERSED,
    ("000", "failed"): pb.OUTCOME_FAILED,
    ("040", ""): pb.OUTCOME_REVERSED,
    ("040", "reversed"): pb.OUTCOME_REVERSED,
    ("099", ""): pb.OUTCOME_ACCEPTED,
    ("099", "initiated"): pb.OUTCOME_ACCEPTED,
    ("099", "pending"): pb.OUTCOME_ACCEPTED,
    ("016", ""): pb.OUTCOME_FAILED,
    ("016", "failed"): pb.OUTCOME_FAILED,
    ("091", ""): pb.OUTCOME_FAILED,
    ("091", "failed"): pb.OUTCOME_FAILED,
}
# The codes that refuse a purchase, and whether each would affect all other purchases too. They are final only in the
# answer to the purchase itself.
_REFUSALS = {
    **dict.fromkeys(("011", "013", "017", "019", "020", "025", "026", "031", "032", "085"), False),  # this purchase
    **dict.fromkeys(("010", "012", "028", "030", "034", "035"), False),  # one biller
    **dict.fromkeys(("018", "021", "022", "023", "024", "027", "087"), True),  # our account
}
_WITH_STATUS = ("000", "001", "044")  # processed, queried and resolved: only the status gives the outcome
_UNDECIDED = ("001", "014", "015", "044", "089")  # VTpass works, but does not say how the purchase ended.
_REQUEST_ID = re.compile(r"[0-9]{12}([0-9a-f]{32})")
_TOKEN_DIGITS = 20
_DIGIT_GROUPS = re.compile(r"(?<![0-9])(?:[0-9]{4}(?:[ -]?[0-9]{4}){4,}|[0-9]{5}(?:[ -][0-9]{5}){3,})(?![0-9])")
_TOKEN_FIELD = re.compile(r"purchased_code|token|kct", re.IGNORECASE)
# A meter needs its key-change tokens first, then the purchased token, and then any bonus.
_RANKS = ((re.compile(r"kct\W?2"), 1), (re.compile(r"kct|key.?change|reset|configure"), 0), (re.compile("bonus"), 3))
_MAIN_RANK = 2

Fields = dict[str, Any]  # VTpass's fields differ in name and type from one biller to the next.


class VtpassTable(PartnerTable, frozen=True, kw_only=True, tag="vtpass"):
    api_key_file: Annotated[FilePath, "The file with that account's API key."]
    secret_key_file: Annotated[FilePath, "The file with that account's secret key."]
    phone: Annotated[Text, "Your own phone number, which is sent with each purchase instead of the customer's."]
    currency: Annotated[str, IS_CURRENCY, "The account's currency. Payments in any other are refunded."] = "NGN"
    public_key_file: Annotated[
        OptionalPath, "The file with that account's public key. Without it, the balance is not read."
    ] = None

    def load(self, key: str) -> MakeAdapter:
        keys = {
            "api-key": text_secret(self.api_key_file, f"{key}.api_key_file"),
            "secret-key": text_secret(self.secret_key_file, f"{key}.secret_key_file"),
        }
        if self.public_key_file is not None:
            keys["public-key"] = text_secret(self.public_key_file, f"{key}.public_key_file")
        return lambda http, leader: Vtpass(http, self, keys)


class Vtpass(Adapter):
    deliveries = frozenset({"bill"})
    callback_reply = b'{"response":"success"}'

    def __init__(
        self, http: ProviderHttp, table: VtpassTable, keys: dict[str, str], time_ns: Callable[[], int] = time.time_ns
    ) -> None:
        self._http, self._table, self._time_ns = http, table, time_ns
        self._url, self._headers = URL(table.url) / "api", keys | {"Content-Type": "application/json"}
        self._public_key = self._headers.pop("public-key", "")

    async def look_up(self, claim: pb.Claim) -> pb.LookupAnswer:
        service, _, variation = claim.bill.code.partition("/")
        fields = {"serviceID": service, "billersCode": claim.bill.account} | ({"type": variation} if variation else {})
        return read_holder(claim, await self._http.call(self._request("merchant-verify", fields)))

    async def prepare_send(self, claim: pb.Claim) -> Request:
        if claim.currency != self._table.currency:
            raise NotSentError(f"the VTpass account is in {self._table.currency}, not in {claim.currency}")
        if _in_lagos(claim.create_time_ns).date() < _in_lagos(self._time_ns()).date():
            raise NotSentError("VTpass takes only request IDs of the current day", is_fault=False)
        service, _, variation = claim.bill.code.partition("/")
        fields = {
            "request_id": request_id_of(claim), "serviceID": service, "billersCode": claim.bill.account,
            "amount": amount_of(claim), "phone": self._table.phone,
        }  # fmt: skip
        return self._request("pay", fields | ({"variation_code": variation} if variation else {}))

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        if answer.status == HTTPStatus.UNAUTHORIZED:
            return Result(pb.OUTCOME_FAILED, "HTTP 401: the provider refused the keys", is_fault=True)
        return read_purchase(claim, answer, is_send=True)

    async def query(self, claim: pb.Claim) -> Result:
        request = self._request("requery", {"request_id": request_id_of(claim)})
        return read_purchase(claim, await self._http.call(request))

    async def balance(self) -> pb.ReportedBalance | None:
        if not self._public_key:
            return None
        headers = {"api-key": self._headers["api-key"], "public-key": self._public_key}
        answer = await self._http.call(Request("GET", self._url / "balance", headers))
        contents = _part(read_json(answer.body, Fields) or {}, "contents")
        return balance_of(answer, _text(contents, "balance"), self._table.currency)

    def read_callback(self, body: bytes) -> pb.QueryRequest | None:
        data = _part(read_json(body, Fields) or {}, "data")
        found = _REQUEST_ID.fullmatch(_text(data, "requestId"))
        status = _text(_part(_part(data, "content"), "transactions"), "status")
        is_denied = _OUTCOMES.get((_text(data, "code"), status)) in (pb.OUTCOME_FAILED, pb.OUTCOME_REVERSED)
        return pb.QueryRequest(payment_id=bytes.fromhex(found[1]), denies_delivery=is_denied) if found else None

    def _request(self, path: str, fields: Fields) -> Request:
        return Request("POST", self._url / path, self._headers, json_bytes(fields))


def request_id_of(claim: pb.Claim) -> str:
    """The ID must begin with the time in Lagos. The payment's own time gives every connector the same ID."""
    return f"{_in_lagos(claim.create_time_ns):%Y%m%d%H%M}{claim.payment_id.hex()}"


def read_holder(claim: pb.Claim, answer: Answer) -> pb.LookupAnswer:
    """A wrong meter also has the code 000. Raises ProviderError if the answer says nothing about the account."""
    fields = answer.result(Fields) or {}
    content = _part(fields, "content")
    if _text(fields, "code") in ("000", "020"):
        if content.get("error") or _text(content, "WrongBillersCode").lower() == "true":
            return pb.LookupAnswer(result=pb.LOOKUP_RESULT_NOT_FOUND)
        if _text(content, "Can_Vend").lower() in ("no", "false"):
            return pb.LookupAnswer(result=pb.LOOKUP_RESULT_REFUSED)
        if name := _text(content, "Customer_Name"):
            least_minor = minor_of(_text(content, "Min_Purchase_Amount"), claim.currency, rounds_down=True)
            return pb.LookupAnswer(result=pb.LOOKUP_RESULT_FOUND, name=name, amount_min_minor=least_minor or 0)
    raise ProviderError(f"HTTP {answer.status} with the code {_text(fields, 'code')!r} and without a name")


def read_purchase(claim: pb.Claim, answer: Answer, *, is_send: bool = False) -> Result:
    if (fields := answer.result(Fields)) is None:
        return unknown(f"HTTP {answer.status} without a readable result")
    if _text(fields, "requestId") not in ("", request_id_of(claim)):
        return unknown("the answer is about another payment")
    transaction = _part(_part(fields, "content"), "transactions")
    code, status = _text(fields, "code"), _text(transaction, "status")
    detail, reference = f"{code} {status or _text(fields, 'response_description')}", _text(transaction, "transactionId")
    if is_send and code in _REFUSALS and status in ("", "failed"):
        return Result(pb.OUTCOME_FAILED, detail, reference, is_fault=_REFUSALS[code])
    outcome = _OUTCOMES.get(("000" if code in _WITH_STATUS else code, status), pb.OUTCOME_UNKNOWN)
    if outcome == pb.OUTCOME_UNKNOWN:
        return Result(outcome, detail, is_fault=code not in _UNDECIDED)
    if outcome != pb.OUTCOME_SETTLED:
        return Result(outcome, detail, reference)
    tokens = tokens_in(fields)
    units = _text(fields, "units") or _text(fields, "Units") or _text(fields, "mainTokenUnits")
    discount_minor = minor_of(_text(transaction, "commission"), claim.currency, rounds_down=True) or 0
    # The token is what the customer bought. Without all of them, the payment stays open and goes to review.
    if len(tokens) > TOKENS_MAX or (not tokens and claim.bill.code.endswith("/prepaid")):
        detail = f"delivered, but with {len(tokens)} tokens"
        return Result(pb.OUTCOME_ACCEPTED, detail, reference, discount_minor=discount_minor, is_incomplete=True)
    return Result(outcome, detail, reference, tokens=tokens, units=units, discount_minor=discount_minor)


def tokens_in(fields: Fields) -> tuple[str, ...]:
    """Return each distinct token in groups of four digits, in the order in which the meter needs them."""
    ranks: dict[str, int] = {}
    for name in filter(_TOKEN_FIELD.search, fields):
        text, start = _text(fields, name), 0
        for found in _DIGIT_GROUPS.finditer(text):
            label, start = f"{name} {text[start : found.start()]}".lower(), found.end()
            rank = next((rank for pattern, rank in _RANKS if pattern.search(label)), _MAIN_RANK)
            digits = re.sub(r"[ -]", "", found[0])
            if len(digits) % _TOKEN_DIGITS == 0:
                for token in re.findall(f".{{{_TOKEN_DIGITS}}}", digits):
                    if ranks.get(token, _MAIN_RANK) == _MAIN_RANK:  # Another field may have labelled it already.
                        ranks[token] = rank
    return tuple(" ".join(re.findall("....", token)) for token in sorted(ranks, key=ranks.__getitem__))


def _in_lagos(time_ns: int) -> datetime:
    return datetime.fromtimestamp(time_ns // 10**9, _LAGOS)


def _part(fields: Fields, name: str) -> Fields:
    part = fields.get(name)
    return part if isinstance(part, dict) else {}


def _text(fields: Fields, name: str) -> str:
    value = fields.get(name)
    return str(value).strip() if isinstance(value, str | int | float) else ""
