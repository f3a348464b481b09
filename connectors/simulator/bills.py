"""Serves the bill payment API of VTpass. Its tokens work on no meter."""

from __future__ import annotations

import hashlib
import json
from decimal import Decimal
from typing import Any

from aiohttp import web

from connectors.simulator.network import UNKNOWN_ENDING, DeliveryStatus, Network, Order, Provider, code_for

VTPASS = "vtpass"
HOLDER = "SIMULATED CUSTOMER"
KEY_CHANGE_ENDING = "995"  # of the meters that also get two key-change tokens
_CODES = {
    DeliveryStatus.PENDING: "000",
    DeliveryStatus.DELIVERED: "000",
    DeliveryStatus.FAILED: "016",
    DeliveryStatus.REVERSED: "040",
}
_PREPAID, _PRICE_OF_KWH = "prepaid", 25


class Bills(Provider):
    def __init__(self, network: Network, secret: str) -> None:
        """`secret` is the API key, the secret key and the public key."""
        self._network, self._secret = network, secret
        network.callback_bodies[VTPASS] = self._webhook

    def routes(self) -> list[web.RouteDef]:
        return [
            web.post(f"/{VTPASS}/api/{{call:merchant-verify|pay|requery}}", self._serve),
            web.get(f"/{VTPASS}/api/balance", self._balance),
        ]

    async def _balance(self, request: web.Request) -> web.Response:
        if (request.headers.get("api-key"), request.headers.get("public-key")) != (self._secret, self._secret):
            return web.json_response({"code": "087"}, status=401)
        return web.json_response({"code": 1, "contents": {"balance": float(self._network.balance_of(VTPASS))}})

    async def _serve(self, request: web.Request) -> web.Response:
        if (request.headers.get("api-key"), request.headers.get("secret-key")) != (self._secret, self._secret):
            return web.json_response({"code": "087", "response_description": "INVALID CREDENTIALS"}, status=401)
        fields, call = json.loads(await request.read(), parse_float=Decimal), request.match_info["call"]
        if call == "merchant-verify":
            is_known = not fields["billersCode"].endswith(UNKNOWN_ENDING)
            content = {"Customer_Name": HOLDER} if is_known else {"error": "No such meter", "WrongBillersCode": True}
            return web.json_response(
                {"code": "020" if fields["billersCode"].endswith("020") else "000", "content": content}
            )
        if call == "requery":
            order = self._network.by_key.get(fields["request_id"])
            return web.json_response(self._purchase(order) if order else {"code": "015"})
        if code := code_for(VTPASS, fields["billersCode"]):
            return web.json_response({"code": code})

        def answer(order: Order | None) -> web.Response:
            return web.json_response(self._purchase(order) if order else {"code": "014"})

        amount = f"{fields.get('variation_code', 'postpaid')} {Decimal(fields['amount']):.4f}"
        return await self._network.take(request, VTPASS, fields["request_id"], fields["billersCode"], amount, answer)

    def _purchase(self, order: Order) -> dict[str, Any]:
        transaction = {
            "status": order.status, "transactionId": str(order.number),
            "commission": float(self._network.discount_of(order)),
        }  # fmt: skip
        fields = {"code": _CODES[order.status], "requestId": order.key, "content": {"transactions": transaction}}
        kind, amount = order.amount.split()
        if order.status is DeliveryStatus.DELIVERED and kind == _PREPAID:
            fields["purchased_code"] = f"Token : {token_of(order)}"
            fields["units"] = f"{Decimal(amount) / _PRICE_OF_KWH:.1f} kWh"
            if order.recipient.endswith(KEY_CHANGE_ENDING):
                fields |= {name: token_of(order, name) for name in ("KCT1", "KCT2")}
        return fields

    def _webhook(self, order: Order) -> bytes:
        return json.dumps({"type": "transaction-update", "data": self._purchase(order)}).encode()


def token_of(order: Order, name: str = "") -> str:
    return f"{int.from_bytes(hashlib.sha256(f'{order.key}{name}'.encode()).digest()) % 10**20:020d}"
