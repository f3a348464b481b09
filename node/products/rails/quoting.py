"""Quotes an outgoing payment: the node's own checks and fee first, and then the partner's name check and rate."""

from __future__ import annotations

import asyncio
from decimal import ROUND_DOWN, Context, Decimal

from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentStatus
from node.payments.gsma import gsma_error
from node.payments.kinds import KINDS
from node.products.rails import kinds, orders
from node.products.rails.claims import add_parties
from node.products.rails.destinations import HOLDER_LENGTH_MAX, QUOTE_VALID_S, PartnerQuote
from node.products.rails.lookups import Asked, Lookups
from node.products.rails.states import printable
from node.service.payments.blocked_parties import BlockedParties
from node.service.payments.order import Request
from node.service.payments.quotes import quote_of
from node.service.product import NodeParts
from node.service.rpc.errors import InvalidRequestError

_RATE_DIGITS = Context(prec=5, rounding=ROUND_DOWN)  # Never show a better rate than the one that applies.
_CODE_LENGTH_MAX = 64


class OutgoingQuotes:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._admission = parts.view, parts.admission
        self.lookups = Lookups(parts.view.time_ns)

    async def quote(self, payment: payments_pb2.Payment, *, limits_names: bool) -> payments_pb2.QuotePaymentResponse:
        """Return the quote. With `limits_names`, the look-up counts against the payer's daily number of names."""
        view = self._view
        if int(payment.kind) not in kinds.TO_INSTITUTIONS:
            raise InvalidRequestError("payment.kind: must be a utility bill, another wallet, a bank or a settlement")
        payment.ClearField("quote")
        quote = quote_of(view, payment)
        routed = orders.route(view, Request(1, KINDS[payment.kind], payment, is_quote=True))
        if quote.status or isinstance(routed, PaymentStatus) or routed.order.terms is kinds.SETTLE_TO_BANK:
            return quote
        order, destination = routed.order, routed.destination
        number = f"{destination.institution}:{destination.account}"
        if limits_names and not await view.name_lookups.may_show(order.payer_account, number, self._admission):
            quote.is_name_withheld = True
        quote.payee_name = ""
        if quote.is_name_withheld and order.terms is not kinds.SEND_ABROAD:  # Partners charge for look-ups.
            return quote
        asked = self.lookups.earlier(routed.subject) or self._ask(routed, payment.currency)
        _add_answer(quote, await asyncio.shield(asked.answer), routed, payment.currency)
        if view.cached(BlockedParties).has(name=quote.payee_name):
            _refuse(quote, PaymentStatus.PAYEE_FROZEN)
        if not quote.status:
            quote.expire_time_ns = asked.time_ns + QUOTE_VALID_S * 10**9
            code = destination.code or printable(asked.answer.result().code, _CODE_LENGTH_MAX)
            promised = PartnerQuote(quote.payee_name, quote.payee_amount_minor, code, quote.expire_time_ns)
            quote.quote = promised.sealed(view.pin_key, routed.subject)
        return quote

    def _ask(self, routed: orders.Routed, currency: str) -> Asked:
        order = routed.order
        claim = pb.Claim(
            partner=routed.partner, amount_minor=order.amount_minor, currency=currency,
            create_time_ns=self._view.time_ns(),
        )  # fmt: skip
        add_parties(claim, self._view, order.terms.kind, order.payer_account, routed.destination)
        return self.lookups.ask(routed.subject, claim)


def _add_answer(
    quote: payments_pb2.QuotePaymentResponse, answer: pb.LookupAnswer, routed: orders.Routed, currency: str
) -> None:
    amount_minor, target = routed.order.amount_minor, routed.destination.receive_currency
    receive_minor = answer.receive_minor or (amount_minor if target == currency else 0)
    if answer.result == pb.LOOKUP_RESULT_NOT_FOUND:
        _refuse(quote, PaymentStatus.PAYEE_NOT_FOUND)
    elif amount_minor < answer.amount_min_minor:
        _refuse(quote, PaymentStatus.AMOUNT_OUTSIDE_TARIFF)
        quote.payer_limit_minor = answer.amount_min_minor
    elif answer.result != pb.LOOKUP_RESULT_FOUND or receive_minor <= 0:
        _refuse(quote, PaymentStatus.PROVIDER_REFUSED)
    else:
        quote.payee_name = "" if quote.is_name_withheld else printable(answer.name, HOLDER_LENGTH_MAX).strip()
        quote.payee_amount_minor, quote.payee_currency = receive_minor, target
        if target != currency:
            exponents = CURRENCIES[currency].exponent - CURRENCIES[target].exponent
            rate = _RATE_DIGITS.divide(Decimal(receive_minor).scaleb(exponents), amount_minor)
            quote.rate = f"{rate.normalize():f}"


def _refuse(quote: payments_pb2.QuotePaymentResponse, status: PaymentStatus) -> None:
    quote.status, quote.status_name = status, status.name.lower()
    quote.gsma_category, quote.gsma_code = gsma_error(status)
