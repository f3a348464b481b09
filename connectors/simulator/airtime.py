"""Serves the airtime APIs of Africa's Talking and Reloadly, each under its own name."""

from __future__ import annotations

import json
import secrets
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from urllib.parse import urlencode

from aiohttp import web
from aiohttp.typedefs import Handler

from connectors.simulator.network import CODES, NOTICE, DeliveryStatus, Network, Order, Provider, Scenario, code_for
from kibubu_client.operator import current_operator
from kibubu_client.phones import currency_of_phone

AFRICAS_TALKING, RELOADLY = "africastalking", "reloadly"
_AFRICAS_TALKING_STATUSES = {
    DeliveryStatus.PENDING: "Sent",
    DeliveryStatus.DELIVERED: "Success",
    DeliveryStatus.FAILED: "Failed",
}
_RELOADLY_STATUSES = {
    DeliveryStatus.PENDING: "PROCESSING", DeliveryStatus.DELIVERED: "SUCCESSFUL",
    DeliveryStatus.FAILED: "FAILED", DeliveryStatus.REVERSED: "REFUNDED",
}  # fmt: skip
_OPERATOR_ID = 1
_HTTP_STATUSES = {
    "TOKEN_EXPIRED": 401,
    "COULD_NOT_AUTO_DETECT_OPERATOR": 404,
    "COUNTRY_NOT_SUPPORTED": 409,
    "OPERATOR_UNAVAILABLE_OR_CURRENTLY_INACTIVE": 503,
}
_NO_LOCAL_AMOUNTS, _HALF_DELIVERED, _VOUCHER_LOST, _VOUCHER = "992", "993", "994", "995"  # ends of Reloadly's numbers


class Airtime(Provider):
    def __init__(self, network: Network, secret: str) -> None:
        """`secret` is both the API key and the client secret."""
        self._network, self._secret = network, secret
        self.token = secrets.token_hex(16)
        network.callback_bodies |= dict.fromkeys((AFRICAS_TALKING, RELOADLY), self._callback_body)

    def routes(self) -> list[web.RouteDef]:
        routes = [
            web.post(f"/{AFRICAS_TALKING}/version1/airtime/send", self._send),
            web.get(f"/{AFRICAS_TALKING}/query/transaction/find", self._find),
            web.get(f"/{AFRICAS_TALKING}/version1/user", self._user),
            web.get(f"/{RELOADLY}/accounts/balance", self._balance),
            web.post("/reloadly-auth/oauth/token", self._log_in),
            web.get(f"/{RELOADLY}/operators/auto-detect/phone/{{phone}}/countries/{{country}}", self._detect),
            web.post(f"/{RELOADLY}/topups", self._top_up),
            web.get(f"/{RELOADLY}/topups/reports/transactions", self._search),
            web.get(f"/{RELOADLY}/topups/{{number}}/status", self._status),
        ]
        return [web.route(one.method, one.path, self._checked(one.handler)) for one in routes]

    def _checked(self, handler: Any) -> Handler:
        async def check(request: web.Request) -> web.StreamResponse:
            provider = request.path.split("/")[1]
            if provider == AFRICAS_TALKING and request.headers.get("apiKey") != self._secret:
                return web.Response(status=401, text="The API key is wrong.")
            if provider == RELOADLY and request.headers.get("Authorization") != f"Bearer {self.token}":
                return _problem(401, "TOKEN_EXPIRED")
            response: web.StreamResponse = await handler(request)
            return response

        return check

    # --- Africa's Talking ---------------------------------------------------------------------------------------------

    async def _send(self, request: web.Request) -> web.Response:
        (recipient,) = json.loads(str((await request.post())["recipients"]))
        currency, number = recipient["amount"].split()
        msisdn, amount = recipient["phoneNumber"].removeprefix("+"), f"{currency} {Decimal(number):.4f}"
        if message := code_for(AFRICAS_TALKING, msisdn):
            return _nothing_sent(message)

        def answer(top_up: Order | None) -> web.Response:
            if top_up is None:
                return _nothing_sent(CODES[AFRICAS_TALKING][-1])
            is_sent = top_up.status is DeliveryStatus.PENDING
            entry = {
                "phoneNumber": f"+{msisdn}", "amount": amount,
                "discount": f"{currency} {self._network.discount_of(top_up):.4f}",
                "status": _AFRICAS_TALKING_STATUSES[top_up.status],
                "requestId": f"ATQid_{top_up.number}" if is_sent else "None",
                "errorMessage": "None" if is_sent else "The simulator refuses this number",
            }  # fmt: skip
            body = {"errorMessage": "None", "numSent": int(is_sent), "totalAmount": amount, "responses": [entry]}
            return web.json_response(body, status=201)

        key = request.headers.get("Idempotency-Key", f"{msisdn} {amount}")
        return await self._network.take(request, AFRICAS_TALKING, key, msisdn, amount, answer, can_reverse=False)

    async def _find(self, request: web.Request) -> web.Response:
        top_up = self._numbered(AFRICAS_TALKING, request.query["transactionId"].removeprefix("ATQid_"))
        if top_up is None:
            return web.json_response({"status": "Failed", "errorMessage": "The transaction was not found"})
        return web.json_response({"status": _AFRICAS_TALKING_STATUSES[top_up.status]})

    async def _user(self, request: web.Request) -> web.Response:
        balance = f"{current_operator().currency} {self._network.balance_of(AFRICAS_TALKING):.4f}"
        return web.json_response({"UserData": {"balance": balance}})

    # --- Reloadly -----------------------------------------------------------------------------------------------------

    async def _log_in(self, request: web.Request) -> web.Response:
        login = await request.json()
        if (login["client_secret"], login["grant_type"]) != (self._secret, "client_credentials"):
            return _problem(401, "INVALID_CREDENTIALS")
        return web.json_response({"access_token": self.token, "expires_in": 86_400, "token_type": "Bearer"})

    async def _detect(self, request: web.Request) -> web.Response:
        phone = request.match_info["phone"]
        if (code := code_for(RELOADLY, phone)) in ("COULD_NOT_AUTO_DETECT_OPERATOR", "COUNTRY_NOT_SUPPORTED"):
            return _problem(_HTTP_STATUSES[code], code)
        ending = phone[-3:]
        flags = {"pin": ending in (_VOUCHER, _VOUCHER_LOST), "supportsLocalAmounts": ending != _NO_LOCAL_AMOUNTS}
        return web.json_response({"operatorId": _OPERATOR_ID, "name": "Simulated network", **flags})

    async def _balance(self, request: web.Request) -> web.Response:
        balance = float(self._network.balance_of(RELOADLY))
        return web.json_response({"balance": balance, "currencyCode": current_operator().currency})

    async def _top_up(self, request: web.Request) -> web.Response:
        order = json.loads(await request.read(), parse_float=Decimal)
        amount = f"{'local' if order.get('useLocalAmount') else 'USD'} {Decimal(order['amount']):.4f}"

        def answer(top_up: Order | None) -> web.Response:
            if top_up is None:
                return _problem(400, "CUSTOM_IDENTIFIER_ALREADY_USED")
            if top_up.fate is Scenario.REFUSE:
                return _problem(400, "INVALID_AMOUNT_FOR_OPERATOR")
            return web.json_response(self._transaction(top_up))

        msisdn = str(order["recipientPhone"]["number"])
        if code := code_for(RELOADLY, msisdn):
            return _problem(_HTTP_STATUSES.get(code, 400), code)
        return await self._network.take(request, RELOADLY, str(order["customIdentifier"]), msisdn, amount, answer)

    async def _status(self, request: web.Request) -> web.Response:
        if (top_up := self._numbered(RELOADLY, request.match_info["number"])) is None:
            return _problem(404, "TRANSACTION_NOT_FOUND")
        return web.json_response(
            {"status": _RELOADLY_STATUSES[top_up.status], "transaction": self._transaction(top_up)}
        )

    async def _search(self, request: web.Request) -> web.Response:
        if "customIdentifier" in (query := request.query):
            top_up = self._network.by_key.get(query["customIdentifier"])
            return web.json_response({"content": [self._transaction(top_up)] if top_up else []})
        # The real filter is not in UTC either, although the transactions' dates are.
        start_s, end_s = (datetime.fromisoformat(f"{query[one]}-04:00").timestamp() for one in ("startDate", "endDate"))
        own = [
            one for one in self._network.orders.values() if one.provider == RELOADLY and start_s <= one.time_s <= end_s
        ]
        end = (size := int(query["size"])) * int(query["page"])
        return web.json_response({"content": [*map(self._transaction, own[end - size : end])]})

    def _numbered(self, provider: str, number: str) -> Order | None:
        top_up = self._network.orders.get(int(number))
        return top_up if top_up is not None and top_up.provider == provider else None

    def _callback_body(self, top_up: Order) -> bytes:
        if top_up.provider == RELOADLY:
            return json.dumps({"data": self._transaction(top_up)}).encode()
        fields = {
            "requestId": f"ATQid_{top_up.number}", "status": _AFRICAS_TALKING_STATUSES[top_up.status],
            "phoneNumber": f"+{top_up.recipient}", "value": top_up.amount,
        }  # fmt: skip
        return (json.dumps(fields) if top_up.number % 2 else urlencode(fields)).encode()  # Both forms are documented.

    def _transaction(self, top_up: Order) -> dict[str, Any]:
        amount, currency = float(top_up.amount.split()[1]), currency_of_phone(top_up.recipient)
        ending = top_up.recipient[-3:]
        has_voucher = ending == _VOUCHER and top_up.status is DeliveryStatus.DELIVERED
        return {
            "transactionId": top_up.number, "customIdentifier": top_up.key,
            "status": _RELOADLY_STATUSES[top_up.status], "discount": float(self._network.discount_of(top_up)),
            "discountCurrencyCode": currency, "requestedAmount": amount, "requestedAmountCurrencyCode": currency,
            "deliveredAmount": amount / 2 if ending == _HALF_DELIVERED else amount,
            "deliveredAmountCurrencyCode": currency,
            "transactionDate": f"{datetime.fromtimestamp(top_up.time_s, UTC):%Y-%m-%d %H:%M:%S}",
            "pinDetail": {"code": 10**14 + top_up.number, "info1": "DIAL *130*PIN#"} if has_voucher else None,
        }  # fmt: skip


def _nothing_sent(message: str) -> web.Response:
    is_about_recipient = message in CODES[AFRICAS_TALKING][:2]
    responses = [{"status": "Failed", "errorMessage": message, "requestId": "None"}] * is_about_recipient
    return web.json_response({"errorMessage": message, "numSent": 0, "responses": responses}, status=201)


def _problem(status: int, code: str) -> web.Response:
    return web.json_response({"errorCode": code, "message": NOTICE}, status=status)
