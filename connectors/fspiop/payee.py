"""Serves the FSPIOP resources, and answers another provider's look-ups, quotes, transfers and status queries.

Each handler authenticates the message, starts the work and answers without a body. The partner's callbacks are passed
to the requests that await them.

Every result of a transfer comes from the ledger, which records a credit or a refusal once for each transfer ID. While
the ledger's result is unknown, no callback is sent, so an error is never given for a transfer that may be credited.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import hmac
import inspect
import logging
import uuid
from collections.abc import Callable, Mapping, Sequence
from http import HTTPStatus
from typing import Protocol

from aiohttp import web
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from connectors.fspiop import messages
from connectors.fspiop.link import RELAYED, TASKS_MAX, Inbound, Link, refusal
from connectors.fspiop.messages import Code, Error, Message, Money, PartyId, QuoteRequest, Transfer, TransferResult
from connectors.fspiop.payer import LEDGER_PAUSES_S, result_of
from connectors.provider_http import ProviderError
from kibubu_client.errors import KibubuError

QUOTE_NS = 300 * 10**9  # how long a quote is valid
CALLBACK_NS = 5 * 10**9  # A transfer is credited only if its result has this long to reach the partner.
COMMIT_WAITS_S = (20.0, 100.0)  # after RESERVED, when to ask for a result that has not come
_DIGEST_BYTES = 32
_NO_SEAL = bytes(messages.SEAL_BYTES)
# The identifier that records who sent a transfer. A name that began with `sender` would let two providers use one ID.
_PAYER_FSP = "payer_fsp"
_SCENARIOS = ("TRANSFER", "PAYMENT", "REFUND")
_ERRORS = {  # by the ledger's status
    "payee_not_found": Error.of(Code.PARTY_NOT_FOUND, "There is no such customer"),
    "payee_closed": Error.of(Code.PARTY_NOT_FOUND, "There is no such customer"),
    "payee_frozen": Error.of(Code.PAYEE_BLOCKED, "The payee cannot receive money"),
    "currency_differs": Error.of(Code.UNSUPPORTED_CURRENCY, "The payee cannot receive this currency"),
    "payee_balance_limit_exceeded": Error.of(Code.PAYEE_LIMIT, "The amount exceeds a limit of the payee"),
    "operator_has_not_the_money": Error.of(Code.PAYER_FSP_LACKS_LIQUIDITY, "The payer's provider must prefund more"),
}
_REJECTED = Error.of(Code.REJECTED, "The payee's provider has rejected the transaction")
_NOT_QUOTED = Error.of(Code.QUOTE_NOT_FOUND, "The packet, condition, amount and providers must be those of a quote")
_EXPIRED = Error.of(Code.TRANSFER_EXPIRED, "The transfer or its quote has expired, or expires within 5 seconds")
_ACCEPTED = (pb.INCOMING_RESULT_CREDITED, pb.INCOMING_RESULT_IN_SUSPENSE, pb.INCOMING_RESULT_RESERVED)
_MODIFIED = Error.of(Code.MODIFIED_REQUEST, "This transfer ID was used with other content")

LEADER_WAIT_S = 10.0
_NUMBER, _ID = r"MSISDN/{number:(?:\+|%2B)?[0-9]{1,20}}", f"{{id:{messages.ID_PATTERN}}}"
_log = logging.getLogger("kibubu.connectors")


class Books(Protocol):
    """The calls of `LeaderLink` that receive money."""

    async def find_customer(self, msisdn: str, currency: str = "") -> pb.FindCustomerResponse: ...

    async def receive(self, incoming: pb.Incoming) -> pb.Received: ...

    async def get_received(self, reference: str, identifiers: Mapping[str, str] | None = None) -> pb.Received: ...

    async def amend(self, amendment: pb.Amendment) -> pb.Received: ...

    async def request_query(self, query: pb.QueryRequest) -> bool: ...


class Payee:
    def __init__(
        self, link: Link, books: Books, convert: Callable[[int, str], Money] = Money.of, reserve: str = "never"
    ) -> None:
        """`convert` returns what the payee gets for an amount and its currency."""
        self._link, self._fsp_id, self._books, self._convert = link, link.settings.fsp_id, books, convert
        self._reserve, self.is_closed = reserve, False
        key = link.settings.signing_key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        # One key may serve several partners, and a quote is valid only through the partner that got it.
        self._secret = hmac.digest(key, f"ILP {self._fsp_id} {link.settings.partner_fsp_id}".encode(), "sha256")

    async def register(self, msisdns: Sequence[str], currency: str) -> str:
        """Ask the switch to route these numbers to us, and return the request's ID. Raises a ProviderError."""
        parties = tuple(PartyId("MSISDN", msisdn, fsp_id=self._fsp_id) for msisdn in msisdns)
        message = messages.Registration(str(uuid.uuid4()), parties, currency)
        await self._link.send(self._link.request("POST", "/participants", self._link.settings.partner_fsp_id, message))
        return message.request_id

    async def answer_party(self, request: Inbound) -> None:
        """Answer GET /parties with the customer's name, and GET /participants with our FSP ID."""
        msisdn = request.path.rpartition("/")[2]
        customer = await self._books.find_customer(msisdn)
        answer: Message
        if customer.status_name != "ok":
            answer = _ERRORS.get(customer.status_name, _REJECTED)
        elif request.path.startswith("/participants"):
            answer = messages.Participant(self._fsp_id)
        else:
            name = customer.name[: messages.TEXT_LENGTH_MAX] or None
            answer = messages.PartyResult(messages.Party(PartyId("MSISDN", msisdn, fsp_id=self._fsp_id), name))
        await self._link.answer(request, answer)

    async def answer_quote(self, request: Inbound, asked: QuoteRequest) -> None:
        await self._link.answer(request, await self._quote(request.source, asked), asked.quote_id)

    async def answer_quote_query(self, request: Inbound) -> None:
        error = Error.of(Code.QUOTE_NOT_FOUND, "Quotes are not stored; request a new one")
        await self._link.answer(request, error)

    async def _quote(self, source: str, request: QuoteRequest) -> messages.Quote | Error:
        payee, currency = request.payee.party_id_info, request.amount.currency
        if payee.party_id_type != "MSISDN" or payee.party_sub_id_or_type or payee.fsp_id not in (None, self._fsp_id):
            return Error.of(Code.PARTY_NOT_FOUND, f"payee must be an MSISDN at {self._fsp_id}")
        if request.payer.party_id_info.fsp_id not in (None, source):
            return Error.of(Code.INVALID, "The payer's fspId must be the FSPIOP-Source")
        if request.transaction_type.scenario not in _SCENARIOS:
            return Error.of(Code.UNSUPPORTED_TYPE, f"scenario must be one of {', '.join(_SCENARIOS)}")
        if Money("0", currency).minor_in(currency) is None:
            return _ERRORS["currency_differs"]
        # A fee that the payer's provider discloses is part of a SEND amount, and stays with that provider.
        fee_minor = request.fees.minor_in(currency) if request.fees and request.amount_type == "SEND" else 0
        amount_minor = (request.amount.minor_in(currency) or 0) - (fee_minor or 0)
        if fee_minor is None or amount_minor <= 0:
            return Error.of(Code.INVALID, "amount must exceed the fees, with the currency's decimals and no trailing 0")
        customer = await self._books.find_customer(payee.party_identifier, currency)
        if customer.status_name != "ok":
            return _ERRORS.get(customer.status_name, _REJECTED)
        payer = replace(request.payer, party_id_info=replace(request.payer.party_id_info, fsp_id=source))
        terms = messages.Transaction(
            request.transaction_id, request.quote_id, request.payee, payer, Money.of(amount_minor, currency),
            request.transaction_type, messages.time_text(self._link.clock_ns() + QUOTE_NS), request.note,
        )  # fmt: skip
        digits = "".join(filter(str.isdecimal, payee.party_identifier))
        packet = messages.pack_ilp(amount_minor, f"g.{self._fsp_id}.msisdn.{digits}", terms)
        condition = messages.condition_of(messages.fulfilment_of(messages.seal_of(self._secret, packet)))
        return messages.Quote(
            terms.amount, terms.expiration, messages.base64url(packet), condition, self._convert(amount_minor, currency)
        )

    async def answer_transfer(self, request: Inbound, transfer: Transfer) -> None:
        incoming = self._incoming_of(request.source, transfer)
        is_direct = request.source == self._link.settings.partner_fsp_id  # Then our answer is itself the commit.
        incoming.is_provisional = self._reserve == "always" or (self._reserve == "switch" and not is_direct)
        received = await self._record(incoming)
        if received.result == pb.INCOMING_RESULT_RESERVED:  # also for a repeat, as the first response may be lost
            for wait_s in COMMIT_WAITS_S:
                asyncio.get_running_loop().call_later(wait_s, self._start_asking, transfer.transfer_id)
        answer: Message
        # The seal changes with the signing key, so only the hash of the request tells whether a repeat differs.
        if received.digest[messages.SEAL_BYTES :] != incoming.digest[messages.SEAL_BYTES :]:
            answer = _MODIFIED
        elif received.result in _ACCEPTED and not received.is_rejected:
            answer = _fulfilled(received)
        elif received.digest.startswith(_NO_SEAL):
            answer = _NOT_QUOTED
        else:
            answer = _EXPIRED if "expired" in received.status_name else _ERRORS.get(received.status_name, _REJECTED)
        await self._link.answer(request, answer, transfer.transfer_id)

    def _incoming_of(self, source: str, transfer: Transfer) -> pb.Incoming:
        """Return the credit that our own quote describes, or else one that the ledger will record as refused."""
        packet, currency = messages.from_base64url(transfer.ilp_packet) or b"", transfer.amount.currency
        seal, amount_minor = messages.seal_of(self._secret, packet), transfer.amount.minor_in(currency)
        content = hashlib.sha256(messages.encode((source, transfer))).digest()[: _DIGEST_BYTES - messages.SEAL_BYTES]
        is_ours = hmac.compare_digest(messages.condition_of(messages.fulfilment_of(seal)), transfer.condition)
        quoted_minor, terms = (is_ours and messages.unpack_ilp(packet)) or (0, None)
        if (
            terms is None
            or (quoted_minor, terms.amount.currency) != (amount_minor, currency)
            or (terms.payer.party_id_info.fsp_id, transfer.payer_fsp, transfer.payee_fsp)
            != (source, source, self._fsp_id)
        ):
            return pb.Incoming(
                reference=transfer.transfer_id, amount_minor=amount_minor or 1, currency=currency, payee="unknown",
                may_refuse=True, digest=_NO_SEAL + content, expire_time_ns=1, identifiers={_PAYER_FSP: source},
            )  # fmt: skip
        expiry_ns = min(
            messages.time_ns_of(terms.expiration) or 0, (messages.time_ns_of(transfer.expiration) or 0) - CALLBACK_NS
        )
        return pb.Incoming(
            reference=transfer.transfer_id, amount_minor=quoted_minor, currency=terms.amount.currency,
            payee=terms.payee.party_id_info.party_identifier, payer_name=terms.payer.full_name,
            payer_account=terms.payer.party_id_info.party_identifier, may_refuse=True, digest=seal + content,
            expire_time_ns=max(expiry_ns, 1),  # 0 would mean that it never expires.
            identifiers={_PAYER_FSP: source},
        )  # fmt: skip

    async def _record(self, incoming: pb.Incoming) -> pb.Received:
        """Return the permanent result of the first transfer with this ID. Raises a ProviderError if it is unknown."""
        problem = "the leader did not answer"
        for pause_s in (0.0, *LEDGER_PAUSES_S):
            await asyncio.sleep(pause_s)
            with contextlib.suppress(KibubuError):
                received = await self._books.receive(incoming)
                problem = received.detail or problem
                if received.result in (pb.INCOMING_RESULT_DIFFERS, pb.INCOMING_RESULT_INVALID):
                    received = await self._books.get_received(incoming.reference)
                else:  # A credit that staff booked from a statement has no digest.
                    received.digest = received.digest or incoming.digest
                if received.result in (*_ACCEPTED, pb.INCOMING_RESULT_REFUSED):
                    return received
                if received.result != pb.INCOMING_RESULT_TRY_AGAIN:
                    break
        raise ProviderError(f"the transfer {incoming.reference} has no result: {problem}")

    async def answer_transfer_query(self, request: Inbound) -> None:
        """Answer the switch or the payer's provider. Any other provider gets the answer for an unknown transfer.

        A transfer that was recorded without its provider is shown to all, because "not found" could cause a refund.
        """
        is_partner = request.source == self._link.settings.partner_fsp_id
        identifiers = {} if is_partner else {_PAYER_FSP: request.source}
        # The payer's provider may refund if the date of "not found" is after the expiry, so take the date first.
        asked_ns = self._link.clock_ns()
        received = await self._books.get_received(request.path.rpartition("/")[2], identifiers)
        answer: Message = TransferResult("RECEIVED")
        if received.result == pb.INCOMING_RESULT_UNSPECIFIED:
            answer = Error.of(Code.TRANSFER_NOT_FOUND, "There is no such transfer")
        elif received.result in _ACCEPTED and not received.is_rejected:
            answer = _fulfilled(received)
        elif received.result == pb.INCOMING_RESULT_REFUSED or received.is_rejected:
            answer = TransferResult("ABORTED", completed_timestamp=messages.time_text(received.receive_time_ns))
        await self._link.answer(request, answer, date_ns=asked_ns)

    def _start_asking(self, transfer_id: str) -> None:
        if not self.is_closed and len(self._link.tasks) < TASKS_MAX:
            self._link.start(self._ask_for_result(transfer_id))

    async def _ask_for_result(self, transfer_id: str) -> None:
        if (await self._books.get_received(transfer_id)).result == pb.INCOMING_RESULT_RESERVED:
            link = self._link
            await link.send(link.request("GET", f"/transfers/{transfer_id}", link.settings.partner_fsp_id))

    async def take_result(self, source: str, transfer_id: str, *, is_committed: bool, detail: str) -> None:
        """Handle a final result that no request waits for: that of an incoming transfer, or late news of our own."""
        amendment = pb.Amendment(reference=transfer_id, is_commit=is_committed, detail=detail)
        query = pb.QueryRequest(provider_reference=transfer_id, denies_delivery=not is_committed)
        for pause_s in (0.0, *LEDGER_PAUSES_S):
            await asyncio.sleep(pause_s)
            with contextlib.suppress(KibubuError):
                # Other members of a switch can only cause a query.
                if source != self._link.settings.partner_fsp_id or not (await self._books.amend(amendment)).result:
                    await self._books.request_query(query)
                return
        raise ProviderError(f"the leader did not take the result of the transfer {transfer_id}: {detail}")


def _fulfilled(received: pb.Received) -> TransferResult:
    seal = received.digest[: messages.SEAL_BYTES]  # unknown if staff booked the credit from a statement
    fulfilment = messages.fulfilment_of(seal) if any(seal) else None
    is_reserved = received.result == pb.INCOMING_RESULT_RESERVED
    return TransferResult(
        "RESERVED" if is_reserved else "COMMITTED", fulfilment, messages.time_text(received.receive_time_ns)
    )


def routes_of(link: Link, payee: Payee) -> list[web.RouteDef]:
    def route(method: str, path: str, handle: Callable[[Inbound, web.Request], object]) -> web.RouteDef:
        async def handler(request: web.Request) -> web.Response:
            if inspect.iscoroutine(work := handle(await link.authenticate(request), request)):
                await work
            return web.Response(status=HTTPStatus.ACCEPTED if method in ("GET", "POST") else HTTPStatus.OK)

        return web.route(method, link.settings.path_prefix + path, handler)

    async def note_transfer(callback: Inbound, request: web.Request) -> None:
        """Acknowledge a final result only when the leader has it, so that a crash cannot lose it."""
        if (request.method == "PUT" and link.deliver(callback, request)) or RELAYED in request.headers:
            return
        if callback.path.endswith("/error"):
            state = str(callback.required(Error).error_information)
        else:
            state = callback.required(TransferResult).transfer_state
        if state == "COMMITTED" or result_of(callback, "").outcome == pb.OUTCOME_FAILED:
            transfer_id = request.match_info["id"]
            task = link.start(
                payee.take_result(callback.source, transfer_id, is_committed=state == "COMMITTED", detail=state)
            )
            await asyncio.wait([task], timeout=LEADER_WAIT_S)
            if not task.done() or task.cancelled() or task.exception():
                raise refusal(Code.UNAVAILABLE, "The result is not recorded yet", web.HTTPServiceUnavailable)

    def note_registration(callback: Inbound, request: web.Request) -> None:
        results = [] if callback.error else callback.required(messages.RegistrationResult).party_list
        errors = [callback.error] if callback.error else [one.error_information for one in results]
        refusals = [str(error) for error in errors if error]
        _log.log(
            logging.WARNING if refusals else logging.INFO, "%s: the request %s registered %d numbers; errors: %r",
            callback.source, request.match_info["id"], len(errors) - len(refusals), sorted(set(refusals))[:5],
        )  # fmt: skip

    callbacks: dict[str, Callable[[Inbound, web.Request], object]] = {
        f"/parties/{_NUMBER}": link.deliver,
        f"/quotes/{_ID}": link.deliver,
        f"/transfers/{_ID}": note_transfer,
        f"/participants/{_ID}": note_registration,
    }
    return [
        route("GET", f"/parties/{_NUMBER}", lambda one, _: link.start(payee.answer_party(one))),
        route("GET", f"/participants/{_NUMBER}", lambda one, _: link.start(payee.answer_party(one))),
        route("POST", "/quotes", lambda one, _: link.start(payee.answer_quote(one, one.required(QuoteRequest)))),
        route("GET", f"/quotes/{_ID}", lambda one, _: link.start(payee.answer_quote_query(one))),
        route("POST", "/transfers", lambda one, _: link.start(payee.answer_transfer(one, one.required(Transfer)))),
        route("GET", f"/transfers/{_ID}", lambda one, _: link.start(payee.answer_transfer_query(one))),
        route("PATCH", f"/transfers/{_ID}", note_transfer),
        *(route("PUT", path + end, handle) for path, handle in callbacks.items() for end in ("", "/error")),
    ]
