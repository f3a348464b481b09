"""Exchanges ISO 20022 messages with a bank or a clearing scheme, over HTTPS with mutual TLS.

Each side posts one XML document to the other. The reply is in the HTTP response, or the partner posts it later. Both
directions are authenticated, so a posted status is reported without a query.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Annotated

from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.staff.v1 import staff_pb2
from msgspec import Meta
from yarl import URL

from connectors.adapter import Adapter, ListeningTable, MakeAdapter, Result, unknown
from connectors.iso20022 import reading
from connectors.iso20022.documents import DOCUMENT_BYTES_MAX, Document, MessageError, parse, text_at
from connectors.iso20022.writing import Holder, Original, Status, Writer, is_agent_id, new_id, original_of
from connectors.leader_link import LeaderLink
from connectors.provider_http import Answer, ProviderError, ProviderHttp, Request
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import UnknownOutcomeError
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.settings import Text, one_of

PATH = "/iso20022"
_XML = "application/xml"
_ACCEPTING = ("RCVD", "PDNG", "ACTC", "ACCP", "ACFC", "ACSP", "ACWC", "ACWP", "ACSC", "ACCC")
_Accepting = Annotated[str, one_of(_ACCEPTING[3:])]
# A duplicate, a time-out, or a transfer that the partner cannot find. None of them rules out a delivery.
_UNKNOWN_REASONS = ("AM05", "DUPL", "DU01", "DU02", "DU03", "DU04", "DU05", "RF01", "AB05", "AB06", "AG09", "NOOR")
_TIME_OUTS = frozenset({"AB05", "AB06"})
_REASONS = {"payee_not_found": "AC01", "payee_closed": "AC04", "payee_frozen": "AC06", "currency_differs": "AM03"}
_NO_SUCH_ACCOUNT, _BLOCKED_ACCOUNT = ("", "AC01", "AC03", "BE01"), ("AC04", "AC06", "AC07", "AG01")
_BOOKED = (pb.INCOMING_RESULT_CREDITED, pb.INCOMING_RESULT_IN_SUSPENSE)


class Iso20022Table(ListeningTable, frozen=True, kw_only=True, tag="iso20022"):
    own_id: Annotated[Text, "Your member ID or BIC in the scheme."]
    partner_id: Annotated[Text, "The member ID or BIC of the bank or scheme that takes your messages."]
    uses_bic: Annotated[bool, "Whether these two IDs and the banks' codes are BICs instead of member IDs."] = False
    settlement_method: Annotated[str, one_of(("CLRG", "INDA", "INGA")), "The `SttlmMtd` of your transfers."] = "CLRG"
    settled_statuses: Annotated[
        tuple[_Accepting, ...],
        Meta(min_length=1, title="a list of statuses, at least one"),
        "The statuses that make a transfer final. The first one is also your answer to an incoming transfer.",
    ] = ("ACCC", "ACSC")
    unknown_reasons: Annotated[
        tuple[Text, ...], Meta(title="a list of texts"), "The reasons with which RJCT does not lead to a refund."
    ] = _UNKNOWN_REASONS
    may_reject: Annotated[
        bool, "Whether you may reject an incoming transfer. If not, what cannot be credited goes to suspense."
    ] = True
    provisional_status: Annotated[
        Annotated[str, one_of(_ACCEPTING)] | None,
        Meta(title=one_of(_ACCEPTING).title),
        "Set it if the scheme confirms incoming transfers: you answer this status, and credit on its confirmation.",
    ] = None
    trust_accounts: Annotated[
        tuple[Text, ...], Meta(title="a list of texts"), "The account numbers whose booked credits issue float."
    ] = ()

    def load(self, key: str) -> MakeAdapter:
        for name, value in (("own_id", self.own_id), ("partner_id", self.partner_id)):
            if not is_agent_id(value.strip(), uses_bic=self.uses_bic):
                rule = "a BIC" if self.uses_bic else "1 to 35 printable characters"
                raise ConfigError(f"{key}.{name}: must be {rule}, is {value!r}")
        if URL(self.url).scheme == "https" and self.tls.cert is None:
            raise ConfigError(f"{key}.tls: needs cert and key, because this adapter uses mutual TLS")
        return lambda http, leader: Iso20022(http, leader, self)


class Iso20022(Adapter):
    deliveries = frozenset({"bank"})
    request_bytes_max = DOCUMENT_BYTES_MAX

    def __init__(self, http: ProviderHttp, leader: LeaderLink, table: Iso20022Table) -> None:
        self._http, self._leader, self._table, self._url = http, leader, table, URL(table.url)
        self._writer = Writer(table.own_id, table.partner_id, table.uses_bic, table.settlement_method)
        short_id = table.own_id.removesuffix("XXX")  # A BIC of eight characters equals that with the branch XXX.
        self._own_ids = {short_id, f"{short_id}XXX"} if table.uses_bic else {table.own_id}
        self._enquiries: dict[str, asyncio.Future[Holder]] = {}
        self._handlers: dict[str, Callable[[Document], Awaitable[bytes | None]]] = {
            "acmt.023": self._answer_enquiries, "acmt.024": self._take_holders, "pacs.008": self._credit_transfers,
            "pacs.002": self._take_statuses, "pacs.028": self._answer_status_requests, "pacs.004": self._take_returns,
            "pacs.007": self._take_reversals, "camt.054": self._take_deposits,
        }  # fmt: skip

    # --- our requests -------------------------------------------------------------------------------------------------

    async def look_up(self, claim: pb.Claim) -> pb.LookupAnswer:
        enquiry_id = new_id()
        self._enquiries[enquiry_id] = waiter = asyncio.get_running_loop().create_future()
        try:
            answer = await self._http.call(self._request(self._writer.enquiry(enquiry_id, claim.bank, _now())))
            if not answer.is_success:
                raise ProviderError(f"HTTP {answer.status} instead of a name")
            if answer.body.strip():
                await self._take_holders(parse(answer.body))
            return _answer_of(await waiter)
        except MessageError as error:
            raise ProviderError(str(error)) from error
        finally:
            del self._enquiries[enquiry_id]

    async def prepare_send(self, claim: pb.Claim) -> Request:
        return self._request(self._writer.transfer(claim, _now()))

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        if answer.status == HTTPStatus.UNAUTHORIZED:
            return Result(pb.OUTCOME_FAILED, "HTTP 401: the partner refused the certificate", is_fault=True)
        if answer.is_success and not answer.body.strip():
            return Result(pb.OUTCOME_ACCEPTED, f"HTTP {answer.status}")
        return self.read_status(claim, answer)

    async def query(self, claim: pb.Claim) -> Result:
        message = self._writer.status_request(original_of(claim.payment_id), _now())
        answer = await self._http.call(self._request(message))
        if answer.is_success and not answer.body.strip():
            return Result(pb.OUTCOME_UNKNOWN, "the partner will post the status later")
        return self.read_status(claim, answer)

    def read_status(self, claim: pb.Claim, answer: Answer) -> Result:
        is_readable = answer.is_success or answer.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY)
        try:
            document = parse(answer.body) if is_readable else None
            statuses = reading.read_statuses(document) if document and document.kind == "pacs.002" else []
        except MessageError as error:
            return unknown(f"HTTP {answer.status}: {error}")
        own = [one for one in statuses if reading.payment_id_of(one.original, is_reply=True) == claim.payment_id]
        if len(own) != 1:
            return unknown(f"HTTP {answer.status} with {len(own)} statuses for this payment")
        return self._result_of(own[0])

    def _result_of(self, status: Status) -> Result:
        detail, reasons = f"{status.code} {status.reason}".strip(), status.reason.split()
        if not set(reasons).isdisjoint(self._table.unknown_reasons):
            return Result(pb.OUTCOME_UNKNOWN, detail)
        if status.code == "RJCT":  # AM04 is about our own position with the partner.
            return Result(pb.OUTCOME_FAILED, detail, status.reference, is_fault="AM04" in reasons)
        if status.code in self._table.settled_statuses:
            return Result(pb.OUTCOME_SETTLED, detail, status.reference)
        if status.code in _ACCEPTING:
            return Result(pb.OUTCOME_ACCEPTED, detail, status.reference)
        return unknown(detail or "the answer has no status")

    def _request(self, body: bytes) -> Request:
        return Request("POST", self._url, {"Content-Type": _XML, "Accept": _XML}, body)

    # --- the partner's requests ---------------------------------------------------------------------------------------

    def routes(self) -> list[web.RouteDef]:
        return [web.post(PATH, self._receive)]

    async def _receive(self, request: web.Request) -> web.Response:
        try:
            reply = await self.handle(await request.read())
        except MessageError as error:
            return web.Response(status=400, text=f"{error}\n")
        return web.Response(body=reply, content_type=_XML) if reply else web.Response(status=204)

    async def handle(self, body: bytes) -> bytes:
        """Carry out an authenticated message, and return the reply, if any. Raises MessageError or a KibubuError."""
        document = parse(body)
        if document.kind not in self._handlers:
            raise MessageError(f"the message must be one of {', '.join(self._handlers)}, is {document.kind}")
        return await self._handlers[document.kind](document) or b""

    async def _take_holders(self, document: Document) -> None:
        for holder in reading.read_holders(document):
            if (waiter := self._enquiries.get(holder.enquiry_id)) is not None and not waiter.done():
                waiter.set_result(holder)

    async def _answer_enquiries(self, document: Document) -> bytes:
        async def holder(enquiry_id: str, account: str) -> Holder:
            customer = await self._leader.find_customer(account)
            if customer.status_name == "ok":
                return Holder(enquiry_id, is_verified=True, name=customer.name)
            return Holder(enquiry_id, is_verified=False, reason=_REASONS.get(customer.status_name, "AC01"))

        holders = await _all(holder(*one) for one in reading.read_enquiries(document))
        return self._writer.holders(text_at(document.message, "Assgnmt/MsgId"), holders, _now())

    async def _take_statuses(self, document: Document) -> None:
        await _all(self._take_status(one) for one in reading.read_statuses(document) if one.original.is_transfer)

    async def _take_status(self, status: Status) -> None:
        """A posted status may be about a transfer in either direction. If both fit, only ask about our own."""
        original = status.original
        payment_id = reading.payment_id_of(original)
        if payment_id and not _is_known(await self._get_received(original)):
            if await self._leader.report(self._result_of(status).report(payment_id)):
                return
        elif named_id := reading.named_id_of(original):
            is_ours = await self._leader.request_query(
                pb.QueryRequest(payment_id=named_id, denies_delivery=status.code == "RJCT")
            )
            if is_ours and payment_id:
                return
        # A scheme rejects a transfer to us if our answer is late. The rejection of a duplicate leaves the first intact.
        is_rejected = status.code == "RJCT" and ({*status.reason.split()} - _TIME_OUTS).isdisjoint(
            self._table.unknown_reasons
        )
        if (is_rejected or status.code in self._table.settled_statuses) and reading.reference_of(original):
            amendment = pb.Amendment(
                reference=reading.reference_of(original), identifiers=reading.identifiers_of(original),
                is_commit=not is_rejected, detail=f"{status.code} {status.reason}".strip(),
            )  # fmt: skip
            await self._leader.amend(amendment)

    async def _take_reversals(self, document: Document) -> None:
        await _all(map(self._leader.amend, reading.read_reversals(document)))

    async def _get_received(self, original: Original) -> pb.Received:
        if not (reference := reading.reference_of(original)):
            return pb.Received()
        return await self._leader.get_received(reference, reading.identifiers_of(original))

    async def _credit_transfers(self, document: Document) -> bytes:
        may_reject = self._table.may_reject

        async def credit(number: int, transfer: reading.CreditTransfer) -> Status:
            original, agent_ids, incoming, _ = transfer
            is_for_another = bool(agent_ids) and agent_ids.isdisjoint(self._own_ids)
            if may_reject and not incoming.reference:
                return Status(original, "RJCT", "CH21")
            if not incoming.amount_minor:
                if may_reject:
                    return Status(original, "RJCT", "AM12")
                return await review(number, transfer, "unusable amount or currency")
            if may_reject and is_for_another:
                return Status(original, "RJCT", "AGNT")
            # Without a reference, a new transfer looks like one that is resent in another message.
            if is_for_another or not incoming.reference:
                incoming.payee = f"unverified {incoming.payee}"  # This names no customer, so it goes to suspense.
                incoming.reference = incoming.reference or f"NOREF{reading.fingerprint_of(document, number, transfer)}"
            incoming.may_refuse, incoming.is_provisional = may_reject, bool(self._table.provisional_status)
            received = await self._leader.receive(incoming)
            if not may_reject and received.result == pb.INCOMING_RESULT_INVALID:
                return await review(number, transfer, received.detail)
            if not may_reject and received.result == pb.INCOMING_RESULT_DIFFERS:
                # The answer stays AM05, because any other could be read as the status of the first transfer.
                await review(number, transfer, "the ID was used with other content")
            return self._status_of(original, received)

        async def review(number: int, transfer: reading.CreditTransfer, reason: str) -> Status:
            """Queue money that has arrived but cannot be booked. Its own reference stays free for a correction."""
            name = f"unbooked {reading.fingerprint_of(document, number, transfer)}"
            currency = transfer.incoming.currency
            note = pb.Amendment(
                reference=name, amendment_id=name, currency=currency if currency in CURRENCIES else "",
                detail=f"Not booked: {reading.summary_of(transfer)} ({reason})",
            )  # fmt: skip
            await self._leader.amend(note)
            return Status(transfer.original, "PDNG")

        statuses = await _all(credit(*one) for one in enumerate(reading.read_transfers(document)))
        return self._writer.status_report(statuses, _now())

    async def _answer_status_requests(self, document: Document) -> bytes:
        async def status(original: Original) -> Status:
            return self._status_of(original, await self._get_received(original))

        return self._writer.status_report(await _all(map(status, reading.read_status_requests(document))), _now())

    def _status_of(self, original: Original, received: pb.Received) -> Status:
        if received.is_rejected:
            return Status(original, "RJCT", "MS03")
        match received.result:
            case pb.INCOMING_RESULT_CREDITED:
                return Status(original, self._table.settled_statuses[0], reference=received.receipt)
            case pb.INCOMING_RESULT_RESERVED:
                return Status(original, self._table.provisional_status or "PDNG")
            case pb.INCOMING_RESULT_IN_SUSPENSE:
                return Status(original, "ACWP")
            case pb.INCOMING_RESULT_REFUSED:  # A limit is not named, because it would reveal the customer's balance.
                return Status(original, "RJCT", _REASONS.get(received.status_name, "MS03"))
            case pb.INCOMING_RESULT_DIFFERS:
                return Status(original, "RJCT", "AM05")
            case pb.INCOMING_RESULT_INVALID:
                return Status(original, "RJCT", "FF01")
            case pb.INCOMING_RESULT_UNSPECIFIED:  # The transfer may still be on its way, so RJCT could be wrong.
                return Status(original, "PDNG", "AG09")
        raise UnknownOutcomeError(f"an incoming transfer must be repeated: {received.detail}")

    async def _take_returns(self, document: Document) -> None:
        async def book(returned: reading.Return) -> None:
            """The leader ignores a return that is not the payment's whole amount. Its money then goes to suspense."""
            if payment_id := reading.payment_id_of(returned.original):
                report = Result(pb.OUTCOME_REVERSED, f"returned {returned.reason}".strip()).report(payment_id)
                report.returned_minor = returned.incoming.amount_minor
                report.returned_currency = returned.incoming.currency
                if await self._leader.report(report) != pb.STATE_UNSPECIFIED:
                    return
            await self._keep(returned.incoming)

        await _all(map(book, reading.read_returns(document)))

    async def _take_deposits(self, document: Document) -> None:
        async def book(deposit: reading.Deposit) -> None:
            incoming, other = deposit
            if other and _may_be_booked(await self._leader.get_received(other)):
                reading.hold(incoming, staff_pb2.DOUBT_POSSIBLE_DUPLICATE)
            await self._keep(incoming)

        deposits, debits = reading.read_deposits(document, self._table.trust_accounts)
        await _all(map(book, deposits))
        await _all(map(self._leader.amend, debits))

    async def _keep(self, incoming: pb.Incoming) -> None:
        """Book money that has already arrived, and therefore cannot be rejected."""
        received = await self._leader.receive(incoming)
        if received.result in (pb.INCOMING_RESULT_TRY_AGAIN, pb.INCOMING_RESULT_INVALID):  # Nothing was booked.
            raise UnknownOutcomeError(f"{incoming.reference!r} must be repeated: {received.detail}")


def _is_ambiguous(received: pb.Received) -> bool:
    """Return whether a query fits several incoming transfers, as it can if two banks have used one TxId."""
    return not received.result and received.is_repeat


def _is_known(received: pb.Received) -> bool:
    return bool(received.result) or _is_ambiguous(received)


def _may_be_booked(received: pb.Received) -> bool:
    return received.result in _BOOKED or _is_ambiguous(received)


def _answer_of(holder: Holder) -> pb.LookupAnswer:
    if holder.is_verified and holder.name:
        return pb.LookupAnswer(result=pb.LOOKUP_RESULT_FOUND, name=holder.name)
    if not holder.is_verified and holder.reason in _NO_SUCH_ACCOUNT:
        return pb.LookupAnswer(result=pb.LOOKUP_RESULT_NOT_FOUND)
    if not holder.is_verified and holder.reason in _BLOCKED_ACCOUNT:
        return pb.LookupAnswer(result=pb.LOOKUP_RESULT_REFUSED)
    raise ProviderError(f"the name enquiry ended with {holder.reason!r} and without a name")


async def _all[Value](calls: Iterable[Awaitable[Value]]) -> list[Value]:
    """Run the calls concurrently. Raise the first error only after all of them have ended."""
    values = []
    for value in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(value, BaseException):
            raise value
        values.append(value)
    return values


def _now() -> datetime:
    return datetime.now(UTC)
