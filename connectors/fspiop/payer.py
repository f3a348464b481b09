"""Sends a payment to another provider: the party look-up, the quote, the transfer and its status queries.

Whichever connector queries a transfer needs its ID, expiry and condition. The claim determines the first two. The
condition is stored with the payment, as its memo, before the transfer leaves.
"""

from __future__ import annotations

import asyncio
import uuid
from contextlib import suppress
from http import HTTPStatus
from typing import Protocol

from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapter import Result, unknown
from connectors.fspiop import messages
from connectors.fspiop.link import Inbound, Link, Waiter, described, error_in
from connectors.fspiop.messages import Code, Party, PartyId, Quote, TransferResult, time_text
from connectors.provider_http import Answer, NotSentError, ProviderError, Request
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError

# These three are not settings, because connectors with different values could refund a transfer that is still valid.
EXPIRY_NS = 45 * 10**9  # after the leader has committed the intent to send
TIME_LEFT_NS_MIN = 10 * 10**9  # A transfer that would expire sooner is not sent.
NOT_FOUND_MARGIN_NS = 30 * 10**9  # after the expiry, for a transfer that the partner was still recording
LEDGER_PAUSES_S = (0.2, 0.5, 1.0, 2.0, 4.0, 8.0)  # before each further attempt to get the ledger's result
_NAMESPACE = uuid.UUID("5d1c6a0e-7b53-4f0b-9a57-0c8f4e2b6d91")

# The codes that end a transfer. An error callback does not say which request it answers, so codes that could be about a
# status query or a duplicate are left out, such as those for permissions and "not found". So are 4000 and 5000, which
# may be time-outs.
_FINAL_CODES = frozenset((
    "3302", "3303", "4001", "4100", "4101", "4102", "4103", "4200",
    "5001", "5100", "5101", "5102", "5103", "5104", "5105", "5106", "5200", "5400",
))  # fmt: skip
# The beginnings of the codes about one payer, one payee or one provider. The switch itself works.
_ABOUT_ONE_PARTY = ("1001", "32", "33", "4", "5")
# In the HTTP answer to the transfer itself, these say that the request was not accepted.
_REQUEST_CODES = (Code.UNACCEPTABLE_VERSION, Code.INVALID, Code.MALFORMED, Code.MISSING_ELEMENT, Code.INVALID_SIGNATURE)


class Reports(Protocol):
    async def report(self, report: pb.Report) -> pb.State.ValueType: ...


class RefusedError(NotSentError):
    """The partner works, but this payment cannot be made."""

    def __init__(self, message: str, result: pb.LookupResult.ValueType = pb.LOOKUP_RESULT_REFUSED) -> None:
        super().__init__(message, is_fault=False)
        self.result = result


def transfer_id_of(fsp_id: str, payment_id: bytes) -> str:
    """Return the transfer's UUID. It includes our FSP ID, because two clusters can have the same payment ID."""
    return str(uuid.uuid5(_NAMESPACE, f"{fsp_id}/{payment_id.hex()}"))


class Payer:
    def __init__(
        self, link: Link, leader: Reports, *, timeout_s: float, is_not_found_final: bool, switch: Link | None = None
    ) -> None:
        """`switch` lets the simulator send commits in the name of its switch."""
        self._committer = switch or link
        self._link, self._settings, self._leader = link, link.settings, leader
        self._timeout_s, self._is_not_found_final = timeout_s, is_not_found_final
        self._sending: dict[bytes, tuple[Waiter, str]] = {}  # the waiter and the condition, by payment ID

    async def look_up(self, claim: pb.Claim) -> pb.LookupAnswer:
        try:
            fsp_id, name = await self._find_party(claim.wallet)
            quote = await self._get_quote(claim, fsp_id, str(uuid.uuid4()))
            receive_minor = receive_minor_of(claim, quote)
        except RefusedError as error:
            return pb.LookupAnswer(result=error.result)
        return pb.LookupAnswer(result=pb.LOOKUP_RESULT_FOUND, name=name, receive_minor=receive_minor, code=fsp_id)

    async def prepare_send(self, claim: pb.Claim) -> Request:
        transfer_id = self._transfer_id(claim)
        async with asyncio.timeout(self._timeout_s):
            fsp_id = claim.wallet.code or (await self._find_party(claim.wallet))[0]
            quote = await self._get_quote(claim, fsp_id, transfer_id)
        if receive_minor_of(claim, quote) < claim.wallet.receive_minor:
            raise RefusedError("less would arrive than the payer was promised")
        memo = f"{quote.condition} {fsp_id}"
        intent = pb.Report(
            payment_id=claim.payment_id, outcome=pb.OUTCOME_UNKNOWN, provider_reference=transfer_id, memo=memo
        )
        state = await self._leader.report(intent)
        if state != pb.STATE_SENDING:
            raise NotSentError(f"the payment is already in {pb.State.Name(state)}")
        expiry_ns = min(claim.send_time_ns + EXPIRY_NS, messages.time_ns_of(quote.expiration) or 0)
        if expiry_ns - self._link.clock_ns() < TIME_LEFT_NS_MIN:
            raise NotSentError("the transfer or its quote would expire too soon")
        transfer = messages.Transfer(
            transfer_id, fsp_id, self._settings.fsp_id, quote.transfer_amount, quote.ilp_packet, quote.condition,
            time_text(expiry_ns),
        )  # fmt: skip
        # A status query can overtake the transfer, so "not found" is not the transfer's result.
        waiter = self._link.expect(f"/transfers/{transfer_id}", self._sources(fsp_id), Code.TRANSFER_NOT_FOUND)
        self._sending[claim.payment_id] = waiter, quote.condition
        return self._link.request("POST", "/transfers", fsp_id, transfer)

    async def read_send(self, claim: pb.Claim, answer: Answer) -> Result:
        waiter, condition = self._sending[claim.payment_id]
        if answer.is_success or waiter.callback.done():
            return await self._result_of(claim, await waiter.callback, condition)
        error, detail = error_in(answer), described(answer)
        is_invalid = error is not None and error.error_code in _REQUEST_CODES and 400 <= answer.status < 500
        if is_invalid or answer.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            return Result(pb.OUTCOME_FAILED, detail, is_fault=True)
        return unknown(detail)

    def end_send(self, claim: pb.Claim) -> None:
        if sending := self._sending.pop(claim.payment_id, None):
            self._link.forget(sending[0])

    async def query(self, claim: pb.Claim) -> Result:
        condition, _, fsp_id = claim.memo.partition(" ")
        fsp_id = fsp_id or claim.wallet.code or self._settings.partner_fsp_id
        path, asked_ns = f"/transfers/{self._transfer_id(claim)}", self._link.clock_ns()
        async with asyncio.timeout(self._timeout_s):
            callback = await self._link.ask(self._link.request("GET", path, fsp_id), path, self._sources(fsp_id))
        if (error := callback.error) is None or error.error_code != Code.TRANSFER_NOT_FOUND:
            return await self._result_of(claim, callback, condition)
        # The signed date rules out a delayed or replayed answer to an earlier query, and a partner whose clock is slow.
        final_ns = claim.send_time_ns + EXPIRY_NS + NOT_FOUND_MARGIN_NS
        if self._is_not_found_final and claim.send_time_ns and min(asked_ns, callback.date_ns) >= final_ns:
            return Result(pb.OUTCOME_FAILED, f"{error}, after the transfer expired")
        return Result(pb.OUTCOME_UNKNOWN, str(error))

    async def _result_of(self, claim: pb.Claim, callback: Inbound, condition: str) -> Result:
        """Without a switch, we commit a transfer that the payee's provider has reserved, after charging the payer."""
        found = callback.result(TransferResult)
        # Mojaloop's scheme adapter for 2.0 awaits a PATCH even after COMMITTED. Without one it asks us for the status,
        # and takes our "not found" for a failure.
        states = ("RESERVED", "COMMITTED") if callback.version == "2.0" else ("RESERVED",)
        needs_patch = self._settings.is_direct and found is not None and found.transfer_state in states
        if not (found and needs_patch and messages.condition_of(found.fulfilment or "") == condition):
            return result_of(callback, condition)
        settled = Result(pb.OUTCOME_SETTLED, "COMMITTED")
        for pause_s in (0.0, *LEDGER_PAUSES_S):  # If only the response was lost, no later query would send the PATCH.
            await asyncio.sleep(pause_s)
            with suppress(KibubuError):
                state = await self._leader.report(settled.report(claim.payment_id))
                break
        else:
            return result_of(callback, condition)
        if state == pb.STATE_SETTLED:
            commit = TransferResult("COMMITTED", completed_timestamp=time_text(self._link.clock_ns()))
            with suppress(ProviderError):  # The payee's provider then finds the transfer in its reconciliation.
                await self._committer.call_back(callback.path, callback.source, commit, method="PATCH")
        return settled

    def _transfer_id(self, claim: pb.Claim) -> str:
        return transfer_id_of(self._settings.fsp_id, claim.payment_id)

    def _sources(self, fsp_id: str) -> tuple[str, str]:
        """Return who may answer for a payee at this provider. Other members of the switch may not."""
        return fsp_id, self._settings.partner_fsp_id

    async def _find_party(self, wallet: pb.Destination) -> tuple[str, str]:
        """Return the FSP ID of the payee's provider, and the payee's name."""
        if not (wallet.account.isascii() and wallet.account.isdecimal()):
            raise RefusedError("the payee is not a phone number", pb.LOOKUP_RESULT_NOT_FOUND)
        path = f"/parties/MSISDN/{wallet.account}"
        sources = self._sources(wallet.code) if wallet.code else self._settings.public_keys
        callback = await self._link.ask(self._link.request("GET", path, wallet.code), path, sources)
        if (found := callback.result(messages.PartyResult)) is None:
            raise _error_of(callback, "party")
        return wallet.code or found.party.party_id_info.fsp_id or callback.source, found.party.full_name

    async def _get_quote(self, claim: pb.Claim, fsp_id: str, transaction_id: str) -> Quote:
        if fsp_id not in self._settings.public_keys:
            raise RefusedError(f"public_key_files has no key of the provider {fsp_id!r}")
        if claim.currency not in CURRENCIES:
            raise NotSentError(f"this connector does not support the currency {claim.currency}")
        sender = claim.sender
        id_type, initiator_type = ("BUSINESS", "BUSINESS") if sender.is_business else ("MSISDN", "CONSUMER")
        request = messages.QuoteRequest(
            quote_id=str(uuid.uuid4()),
            transaction_id=transaction_id,
            payee=Party(PartyId("MSISDN", claim.wallet.account, fsp_id=fsp_id)),
            payer=Party(
                PartyId(id_type, sender.number, fsp_id=self._settings.fsp_id),
                sender.name[: messages.TEXT_LENGTH_MAX] or None,
            ),
            amount_type="SEND",
            amount=messages.Money.of(claim.amount_minor, claim.currency),
            transaction_type=messages.TransactionType("TRANSFER", "PAYER", initiator_type),
            note=claim.wallet.note or None,
        )
        callback = await self._link.ask(
            self._link.request("POST", "/quotes", fsp_id, request), f"/quotes/{request.quote_id}", self._sources(fsp_id)
        )
        if (quote := callback.result(Quote)) is None:
            raise _error_of(callback, "quote")
        return quote


def receive_minor_of(claim: pb.Claim, quote: Quote) -> int:
    """Return what the payee would get. Raises RefusedError unless the transfer is for exactly the reserved amount."""
    if quote.transfer_amount.minor_in(claim.currency) != claim.amount_minor:
        raise RefusedError("the quote's transfer amount is not the payment's amount")
    currency = claim.wallet.receive_currency or claim.currency
    if quote.payee_receive_amount is not None:
        receive_minor = quote.payee_receive_amount.minor_in(currency)
    else:
        fee_minor = quote.payee_fsp_fee.minor_in(currency) if quote.payee_fsp_fee else 0
        is_known = fee_minor is not None and currency == claim.currency
        receive_minor = claim.amount_minor - (fee_minor or 0) if is_known else None
    if receive_minor is None or receive_minor <= 0:
        raise RefusedError(f"the quote names no amount in {currency} that the payee would get")
    return receive_minor


def result_of(callback: Inbound, condition: str) -> Result:
    """Interpret a callback about a transfer. `condition` is empty if none was stored."""
    if error := callback.error:
        if error.error_code not in _FINAL_CODES:
            return Result(pb.OUTCOME_UNKNOWN, str(error), is_fault=not error.error_code.startswith(_ABOUT_ONE_PARTY))
        return Result(pb.OUTCOME_FAILED, str(error), is_fault=error.error_code == Code.PAYER_FSP_LACKS_LIQUIDITY)
    if (result := callback.result(TransferResult)) is None:
        return unknown("the callback about the transfer is unreadable")
    if result.transfer_state == "ABORTED":
        return Result(pb.OUTCOME_FAILED, result.transfer_state)
    if result.transfer_state != "COMMITTED":
        return Result(pb.OUTCOME_ACCEPTED, result.transfer_state)
    if result.fulfilment is None or messages.condition_of(result.fulfilment) != condition:
        return unknown("COMMITTED, but without the fulfilment of the quote's condition")
    return Result(pb.OUTCOME_SETTLED, result.transfer_state)


def _error_of(callback: Inbound, resource: str) -> NotSentError:
    if (error := callback.error) is None:
        return NotSentError(f"the callback about the {resource} is unreadable")
    if error.error_code in (Code.PARTY_NOT_FOUND, Code.ID_NOT_FOUND):
        return RefusedError(str(error), pb.LOOKUP_RESULT_NOT_FOUND)
    if error.error_code in _FINAL_CODES:
        return RefusedError(str(error))
    return NotSentError(str(error), is_fault=not error.error_code.startswith(_ABOUT_ONE_PARTY))
