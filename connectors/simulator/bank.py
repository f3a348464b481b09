"""Plays a bank that speaks ISO 20022, and lets a user of the demo send money and deposit float from that bank."""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapter import minor_of
from connectors.iso20022 import reading
from connectors.iso20022.documents import Document, MessageError, leaf, parse, serialise, tag, text_at
from connectors.iso20022.writing import Holder, Status, Writer, new_id, original_of
from connectors.provider_http import Answer, ProviderError
from connectors.simulator.network import NOTICE, UNKNOWN_ENDING, DeliveryStatus, Network, Order, Provider, code_for
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import current_operator

BANK, BANK_ID, KIBUBU_ID, TRUST_ACCOUNT = "bank", "SIMBANK", "KIBUBU", "0100200300"
HOLDER = "SIMULATED BANK CUSTOMER"
_STATUSES = {  # A status query does not show a later return.
    DeliveryStatus.PENDING: ("ACSP", ""), DeliveryStatus.DELIVERED: ("ACCC", ""),
    DeliveryStatus.FAILED: ("RJCT", "AC06"), DeliveryStatus.REVERSED: ("ACCC", ""),
}  # fmt: skip
_WRITER = Writer(BANK_ID, KIBUBU_ID)


class Bank(Provider):
    def __init__(self, network: Network, post: Callable[[bytes], Awaitable[Answer]]) -> None:
        """`post` sends a message to the connector's listener, and raises a ProviderError."""
        self._network, self._post = network, post
        network.callback_bodies[BANK] = _callback_body

    def routes(self) -> list[web.RouteDef]:
        return [web.post(f"/{BANK}/iso20022", self._receive), web.post(f"/{BANK}/{{what:send|deposit}}", self._pay_in)]

    async def _receive(self, request: web.Request) -> web.Response:
        try:
            document = parse(await request.read())
            if document.kind == "pacs.008":
                return await self._take(request, document)
            if document.kind == "acmt.023":
                return _xml(_holders(document))
            (original,) = reading.read_status_requests(document)
        except MessageError as error:
            return web.Response(status=400, text=f"{error}\n")
        order = self._network.by_key.get(original.transaction_id)
        return _xml(_report(_status_of(order) if order else Status(original, "RJCT", "AG09")))

    async def _take(self, request: web.Request, document: Document) -> web.Response:
        ((original, _, incoming, _),) = reading.read_transfers(document)
        if code := code_for(BANK, incoming.payee):
            return _xml(_report(Status(original, "RJCT", code)))

        def answer(order: Order | None) -> web.Response:
            return _xml(_report(_status_of(order) if order else Status(original, "RJCT", "AM05")))

        amount = f"{incoming.currency} {CURRENCIES[incoming.currency].decimal(incoming.amount_minor)}"
        return await self._network.take(request, BANK, original.transaction_id, incoming.payee, amount, answer)

    async def _pay_in(self, request: web.Request) -> web.Response:
        """Take a form with `to`, `amount` and optionally `currency`, and return how the connector answered."""
        form = await request.post()
        payee, currency = str(form.get("to", "")), str(form.get("currency", current_operator().currency))
        if not (payee and (amount_minor := minor_of(str(form.get("amount", "")), currency))):
            return web.Response(status=400, text="The form needs `to` and a positive `amount`.\n")
        reference = secrets.token_bytes(16)
        try:
            if request.match_info["what"] == "send":
                answer = await self._post(transfer(reference, payee, amount_minor, currency))
            else:
                answer = await self._post(deposit(reference.hex()[:16].upper(), payee, amount_minor, currency))
        except ProviderError as error:
            return web.Response(status=502, text=f"The message did not reach the connector: {error}\n")
        if not answer.is_success:
            return web.Response(status=502, body=answer.body, content_type="text/plain")
        status = reading.read_statuses(parse(answer.body))[0] if answer.body else Status(original_of(reference), "BOOK")
        return web.json_response({"status": status.code, "reason": status.reason, "notice": NOTICE})


def transfer(transfer_id: bytes, msisdn: str, amount_minor: int, currency: str) -> bytes:
    """Return the pacs.008 in which the bank pays a customer."""
    claim = pb.Claim(
        payment_id=transfer_id, amount_minor=amount_minor, currency=currency,
        sender=pb.Sender(name=HOLDER, number="0100555555"), bank=pb.Destination(code=KIBUBU_ID, account=msisdn),
    )  # fmt: skip
    return _WRITER.transfer(claim, datetime.now(UTC))


def deposit(reference: str, text: str, amount_minor: int, currency: str) -> bytes:
    """Return the camt.054 that reports a credit on the trust account."""
    entry = tag(
        "Ntry", f'<Amt Ccy="{currency}">{CURRENCIES[currency].decimal(amount_minor)}</Amt>', leaf("CdtDbtInd", "CRDT"),
        leaf("Sts/Cd", "BOOK"), leaf("AcctSvcrRef", reference), "<BkTxCd/>",
        tag("NtryDtls/TxDtls", leaf("RltdPties/Dbtr/Pty/Nm", HOLDER), leaf("RmtInf/Ustrd", text, 140)),
    )  # fmt: skip
    notification = tag("Ntfctn", leaf("Id", new_id()), leaf("Acct/Id/Othr/Id", TRUST_ACCOUNT), entry)
    return serialise("camt.054.001.08", "BkToCstmrDbtCdtNtfctn", tag("GrpHdr", _stamp()), notification)


def returned(key: str, amount: str) -> bytes:
    """Return the pacs.004 that returns an amount such as "KES 50.00" of the transfer with this key."""
    currency, number = amount.split()
    header = tag("GrpHdr", _stamp(), leaf("NbOfTxs", "1"), leaf("SttlmInf/SttlmMtd", "CLRG"))
    entry = tag(
        "TxInf", leaf("RtrId", f"R{key}"), leaf("OrgnlEndToEndId", key), leaf("OrgnlTxId", key),
        f'<RtrdIntrBkSttlmAmt Ccy="{currency}">{number}</RtrdIntrBkSttlmAmt>', leaf("RtrRsnInf/Rsn/Cd", "AC04"),
    )  # fmt: skip
    return serialise("pacs.004.001.09", "PmtRtr", header, entry)


def _callback_body(order: Order) -> bytes:
    return returned(order.key, order.amount) if order.status is DeliveryStatus.REVERSED else _report(_status_of(order))


def _holders(document: Document) -> bytes:
    holders = [
        Holder(enquiry_id, is_verified=False, reason="AC01")
        if account.endswith(UNKNOWN_ENDING)
        else Holder(enquiry_id, is_verified=True, name=HOLDER)
        for enquiry_id, account in reading.read_enquiries(document)
    ]
    return _WRITER.holders(text_at(document.message, "Assgnmt/MsgId"), holders, datetime.now(UTC))


def _status_of(order: Order) -> Status:
    return Status(original_of(bytes.fromhex(order.key)), *_STATUSES[order.status], str(order.number))


def _report(status: Status) -> bytes:
    return _WRITER.status_report([status], datetime.now(UTC))


def _stamp() -> str:
    return leaf("MsgId", new_id()) + leaf("CreDtTm", datetime.now(UTC).isoformat(timespec="seconds"))


def _xml(body: bytes) -> web.Response:
    return web.Response(body=body, content_type="application/xml")
