"""Builds and quotes the orders of outgoing payments, which reserve their money in the delivering partner's account.

A quote runs the node's own checks and fee first, and then a look-up: the partner's name check and rate. Look-ups
pass from waiting payers to the connectors and back in memory only.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from decimal import ROUND_DOWN, Context, Decimal
from functools import lru_cache
from typing import NamedTuple

import msgspec
from kibubu.payments.v1.payments_pb2 import Payment, QuotePaymentResponse
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.records import REFERENCE_BYTES_MAX
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KINDS, MERCHANT_KEYS, NOT_AGENTS, KindTerms
from node.payments.plan import content_hash
from node.payments.status_categories import gsma_error
from node.products.rails.records import destinations
from node.products.rails.records.destinations import DESTINATION, QUOTE_VALID_S, Destination, PartnerQuote
from node.products.rails.records.outgoing import printable
from node.products.rails.rules.schedule import add_parties
from node.products.rails.terms import (
    ACCOUNT_PREFIX,
    SEND_ABROAD,
    SETTLE_TO_BANK,
    TO_INSTITUTIONS,
    Institution,
    Partner,
    Plan,
    plan_now,
    routes_of,
)
from node.service import sources
from node.service.payments import plain_orders
from node.service.payments.extensions import PayeeFinder, RoutedOrders
from node.service.payments.order import Order, Posting, Promise, Request
from node.service.payments.quotes import quote_of
from node.service.payments.screening import BlockedParties
from node.service.payments.view import LedgerView
from node.service.product import NodeParts
from node.service.rpc.errors import InvalidRequestError

_RESERVED = Posting(waits_as=PaymentStatus.PROVIDER_HAS_NOT_ANSWERED)  # without a time-out
LOOKUP_ANSWER_S = 5.0  # how long a payer waits for the partner
CLAIM_WAIT_S = 1.0  # how long a connector's call waits for a look-up
LOOKUP_REPEATED_NS = 120 * 10**9  # how long an answer is repeated, so that all screens of a USSD session show the same
LOOKUPS_WAITING_MAX = 2_000  # for each partner, so that one that hangs cannot crowd out the others
LOOKUPS_REMEMBERED_MAX = 100_000
_UNAVAILABLE = pb.LookupAnswer(result=pb.LOOKUP_RESULT_UNAVAILABLE)
_RATE_DIGITS = Context(prec=5, rounding=ROUND_DOWN)  # Never show a better rate than the one that applies.
_CODE_LENGTH_MAX = 64


class Routed(NamedTuple):
    """An order to an institution, before any quote of the partner is applied."""

    order: Order
    partner: str = ""
    destination: Destination = Destination()

    @property
    def subject(self) -> bytes:
        """Everything that a partner's quote depends on."""
        order = self.order
        destination = replace(self.destination, note="", institution_name="")
        return msgspec.msgpack.encode(
            (int(order.terms.kind), order.payer_account, order.payee_account, order.amount_minor, destination)
        )


@lru_cache(maxsize=256)  # An overloaded leader builds an order for each purchase that it refuses.
def _to_partner(terms: KindTerms, partner: str) -> KindTerms:
    return dataclasses.replace(terms, payee_system=ACCOUNT_PREFIX + partner)


def _airtime_order(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Return the order for airtime from the number's partner. Without a route, no payee is found."""
    payment = request.payment
    plan = plan_now(view, payment.currency)
    msisdn = normalised(payment.payee, payment.currency)
    partner = plan.airtime_partner(msisdn) if plan is not None else ""
    order = plain_orders.pay(view, replace(request, terms=_to_partner(request.terms, partner)))
    if isinstance(order, PaymentStatus):
        return order
    order = replace(order, terms=request.terms, posting=_RESERVED)
    if plan is None or not partner:
        return order.refused(PaymentStatus.PAYEE_NOT_FOUND)
    return _admitted(view, _unless_blocked(view, order, msisdn), plan.partners[partner])


def _airtime_accounts(view: LedgerView, currency: str, now_ns: int) -> PayeeFinder:
    routes, blocked, ledger = routes_of(view), view.cached(BlockedParties), view.tariffs.ledger_of(currency)
    plan, accounts = routes.in_force(currency, now_ns), dict[str, int]()  # by partner; 0 if its backlog is full
    prefix_length = max(map(len, plan.airtime if plan is not None else ()), default=0)  # Longer prefixes cannot match.

    def find(payment: Payment, payer: int, msisdn: str) -> int:
        if plan is None or not (name := plan.airtime_partner(msisdn[:prefix_length])) or blocked.has(msisdn):
            return 0
        partner, amount_minor = plan.partners[name], payment.amount_minor
        if name not in accounts:
            account = view.parties.system(ledger, ACCOUNT_PREFIX + name)
            accounts[name] = 0 if routes.is_full(partner, account) else account
        return accounts[name] if partner.nearest_minor(amount_minor) == amount_minor else 0

    return find


buy_airtime = RoutedOrders(_airtime_order, _airtime_accounts, _RESERVED)


def pay_institution(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Return the order for a bill, another wallet or a bank account, with what the partner's quote promised."""
    routed = route(view, request)
    if isinstance(routed, PaymentStatus):
        return routed
    order, destination, sealed = routed.order, routed.destination, request.payment.quote
    if sealed and not order.refusal:
        quote = destinations.verified_quote(
            view.key_ring.accepted(QUOTE_VALID_S, view.time_ns()), routed.subject, sealed
        )
        if quote is None:
            order = order.refused(PaymentStatus.QUOTE_MALFORMED)
        elif view.time_ns() >= quote.expire_time_ns:
            order = order.refused(PaymentStatus.QUOTE_HAS_EXPIRED)
        else:
            destination = replace(destination, name=quote.name, receive_minor=quote.receive_minor, code=quote.code)
    elif order.terms is SEND_ABROAD and not request.is_quote:  # Otherwise the partner could choose any rate.
        order = order.refused(PaymentStatus.QUOTE_MALFORMED)
    order = _unless_blocked(view, order, destination.account, destination.name)
    destination = replace(destination, payer_account=order.payer_account)
    # The request ID is a hash of the record. With the name in it, it would confirm a guess after an erasure.
    request_id = DESTINATION.put(order.payment_id, replace(destination, name=""), replaces_version=0).request_id
    command = DESTINATION.put(order.payment_id, destination, request_id=request_id, replaces_version=0)
    return replace(
        order,
        payee_name=destination.name or destination.account,
        promise=replace(order.promise, outside=destination.party),
        posting=replace(_RESERVED, command=command),
    )


def route(view: LedgerView, request: Request) -> Routed | PaymentStatus:
    terms, payment = request.terms, request.payment
    ledger = view.tariffs.ledger_of(payment.currency)
    if not ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    payer, payer_account = view.parties.caller(ledger, terms.payer_keys or MERCHANT_KEYS, payment, request.first_caller)
    if not payer_account:
        return PaymentStatus.PAYER_NOT_FOUND
    # The hash leaves out the quote and the routes, so that a retry is recognised after either has changed.
    payee = normalised(payment.payee, payment.currency) if terms.kind is PaymentKind.SEND_TO_WALLET else ""
    named = f"{payment.institution}\x1f{payee or payment.payee}"
    order = Order(
        payment_id=request.payment_id, terms=terms, ledger=ledger, signer_account=payer_account,
        content_hash=content_hash(terms.kind, payer, named, payment.amount_minor, payment.currency, payment.reference),
        payer_account=payer_account, amount_minor=max(payment.amount_minor, 0),
    )  # fmt: skip
    if payment.amount_minor <= 0:
        order = order.refused(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
    if len(payment.reference.encode()) > REFERENCE_BYTES_MAX or not payment.reference.isprintable():
        order = order.refused(PaymentStatus.REFERENCE_MALFORMED)
    # An agent's float leaves only to the agent's own bank account, so that a thief with the phone cannot empty it.
    if view.parties.kind_of(payer_account) not in (terms.payer_kinds or NOT_AGENTS):
        return Routed(order.refused(terms.not_of_payer_kind if terms.payer_kinds else PaymentStatus.KIND_UNKNOWN))
    plan = plan_now(view, payment.currency)
    found = _destination(view, plan, order, payment) if plan is not None else None
    if plan is None or found is None:
        return Routed(order.refused(PaymentStatus.PAYEE_NOT_FOUND))
    institution, destination = found
    order = replace(
        order, payee_account=view.parties.system(ledger, ACCOUNT_PREFIX + institution.partner),
        terms=terms if destination.receive_currency == payment.currency else SEND_ABROAD,
        reference=destination.account.encode()[:REFERENCE_BYTES_MAX], whole_reference=destination.account,
    )  # fmt: skip
    if not order.payee_account:
        order = order.refused(PaymentStatus.OPERATOR_ACCOUNT_MISSING)
    order = _limited(_admitted(view, order, plan.partners[institution.partner]), institution)
    return Routed(order, institution.partner, destination)


def _destination(
    view: LedgerView, plan: Plan, order: Order, payment: Payment
) -> tuple[Institution, Destination] | None:
    """Return the institution and the account that a payment names, or None if it names none that can be paid."""
    kind, key, typed, name, currency = order.terms.kind, payment.institution, payment.payee, "", plan.currency
    institution: Institution | None
    if kind is PaymentKind.SETTLE_TO_BANK:
        own = destinations.BANK_ACCOUNT.read_or_empty(view.store, order.payer_account)
        if key not in ("", own.institution) or typed not in ("", own.account):  # The payer was shown another account.
            return None
        key, typed, name = own.institution, own.account, own.name
    if kind is PaymentKind.SEND_TO_WALLET:
        key = key or plan.wallet_of(normalised(typed, currency))
        institution = wallet = plan.wallets.get(key)
        currency = wallet.currency or currency if wallet is not None else currency
        account = normalised(typed, currency)
    else:
        institution = (plan.billers if kind is PaymentKind.PAY_UTILITY else plan.banks).get(key)
        account = destinations.account_number(typed, institution) if institution is not None else ""
    if institution is None or not account:
        return None
    return institution, Destination(
        institution=key, institution_name=institution.name, code=institution.code, account=account, name=name,
        receive_currency=currency, note=payment.reference,
    )  # fmt: skip


def _unless_blocked(view: LedgerView, order: Order, number: str, name: str = "") -> Order:
    return order.refused(PaymentStatus.PAYEE_FROZEN) if view.cached(BlockedParties).has(number, name) else order


def _admitted(view: LedgerView, order: Order, partner: Partner) -> Order:
    if routes_of(view).is_full(partner, order.payee_account):
        order = order.refused(PaymentStatus.PROVIDER_REFUSED)
    return _limited(order, partner)


def _limited(order: Order, limits: Partner | Institution) -> Order:
    possible_minor = limits.nearest_minor(order.amount_minor)
    if possible_minor == order.amount_minor:
        return order
    return replace(order, promise=Promise(possible_minor=possible_minor)).refused(PaymentStatus.AMOUNT_OUTSIDE_TARIFF)


class Asked(NamedTuple):
    time_ns: int
    answer: asyncio.Future[pb.LookupAnswer]


class Lookups:
    def __init__(self, time_ns: Callable[[], int]) -> None:
        self._time_ns = time_ns
        self._asked: OrderedDict[bytes, Asked] = OrderedDict()  # by subject, oldest first
        self._unclaimed: defaultdict[str, dict[bytes, tuple[pb.Claim, float]]] = defaultdict(dict)  # by look-up ID
        self._waiting: dict[bytes, tuple[str, bytes, Asked]] = {}  # the partner and the subject, by look-up ID
        self._waiting_counts: defaultdict[str, int] = defaultdict(int)
        self._arrived = asyncio.Event()

    def earlier(self, subject: bytes) -> Asked | None:
        """Return a recent or running look-up of the same subject."""
        asked = self._asked.get(subject)
        return asked if asked is not None and self._time_ns() < asked.time_ns + LOOKUP_REPEATED_NS else None

    def ask(self, subject: bytes, payment: pb.Claim) -> Asked:
        """Queue a look-up. Its answer arrives within LOOKUP_ANSWER_S. Payers may share it, so never cancel it."""
        loop, partner = asyncio.get_running_loop(), payment.partner
        asked = Asked(self._time_ns(), loop.create_future())
        if self._waiting_counts[partner] >= LOOKUPS_WAITING_MAX:
            asked.answer.set_result(_UNAVAILABLE)
            return asked
        self._asked[subject] = asked
        self._asked.move_to_end(subject)
        while len(self._asked) > LOOKUPS_REMEMBERED_MAX or self.earlier(next(iter(self._asked))) is None:
            self._asked.popitem(last=False)
        lookup_id = sources.random_bytes(16)
        self._unclaimed[partner][lookup_id] = payment, loop.time() + LOOKUP_ANSWER_S
        self._waiting[lookup_id] = partner, subject, asked
        self._waiting_counts[partner] += 1
        timer = loop.call_later(LOOKUP_ANSWER_S, self._end, lookup_id, _UNAVAILABLE)
        asked.answer.add_done_callback(lambda _: timer.cancel())
        self._arrived.set()
        self._arrived = asyncio.Event()
        return asked

    async def claim(self, partners: Sequence[str], count_max: int) -> list[pb.Lookup]:
        """Take the oldest look-ups of these partners. If there are none, wait for up to CLAIM_WAIT_S."""
        with suppress(TimeoutError):
            async with asyncio.timeout(CLAIM_WAIT_S):
                while not any(self._unclaimed.get(partner) for partner in partners):
                    await self._arrived.wait()
        now_s, claimed = asyncio.get_running_loop().time(), list[pb.Lookup]()
        for partner in partners:
            queue = self._unclaimed.get(partner, {})
            for lookup_id in [*queue][: count_max // len(partners)]:
                payment, end_s = queue.pop(lookup_id)
                timeout_ms = max(int(1e3 * (end_s - now_s)), 1)
                claimed.append(pb.Lookup(lookup_id=lookup_id, payment=payment, timeout_ms=timeout_ms))
        return claimed

    def answer(self, answers: Iterable[pb.LookupAnswer]) -> None:
        for answer in answers:
            self._end(answer.lookup_id, answer)

    def _end(self, lookup_id: bytes, answer: pb.LookupAnswer) -> None:
        if lookup_id not in self._waiting:
            return
        partner, subject, asked = self._waiting.pop(lookup_id)
        self._waiting_counts[partner] -= 1
        self._unclaimed[partner].pop(lookup_id, None)
        if answer.result not in (pb.LOOKUP_RESULT_FOUND, pb.LOOKUP_RESULT_NOT_FOUND):  # The next attempt may succeed.
            self._asked.pop(subject, None)
        kept = pb.LookupAnswer()
        kept.CopyFrom(answer)  # A part of a message would keep the whole request in memory.
        asked.answer.set_result(kept)


class OutgoingQuotes:
    def __init__(self, parts: NodeParts) -> None:
        self._view, self._admission = parts.view, parts.admission
        self.lookups = Lookups(parts.view.time_ns)

    async def quote(self, payment: Payment, *, limits_names: bool) -> QuotePaymentResponse:
        """Return the quote. With `limits_names`, the look-up counts against the payer's daily number of names."""
        view = self._view
        if int(payment.kind) not in TO_INSTITUTIONS:
            raise InvalidRequestError("payment.kind: must be a utility bill, another wallet, a bank or a settlement")
        payment.ClearField("quote")
        quote = quote_of(view, payment)
        routed = route(view, Request(1, KINDS[payment.kind], payment, is_quote=True))
        if quote.status or isinstance(routed, PaymentStatus) or routed.order.terms is SETTLE_TO_BANK:
            return quote
        order, destination = routed.order, routed.destination
        number = f"{destination.institution}:{destination.account}"
        if limits_names and not await view.name_lookups.may_show(order.payer_account, number, self._admission):
            quote.is_name_withheld = True
        quote.payee_name = ""
        if quote.is_name_withheld and order.terms is not SEND_ABROAD:  # Partners charge for look-ups.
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

    def _ask(self, routed: Routed, currency: str) -> Asked:
        order = routed.order
        claim = pb.Claim(
            partner=routed.partner, amount_minor=order.amount_minor, currency=currency,
            create_time_ns=self._view.time_ns(),
        )  # fmt: skip
        add_parties(claim, self._view, order.terms.kind, order.payer_account, routed.destination)
        return self.lookups.ask(routed.subject, claim)


def _add_answer(quote: QuotePaymentResponse, answer: pb.LookupAnswer, routed: Routed, currency: str) -> None:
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
        quote.payee_name = (
            "" if quote.is_name_withheld else printable(answer.name, destinations.HOLDER_LENGTH_MAX).strip()
        )
        quote.payee_amount_minor, quote.payee_currency = receive_minor, target
        if target != currency:
            exponents = CURRENCIES[currency].exponent - CURRENCIES[target].exponent
            rate = _RATE_DIGITS.divide(Decimal(receive_minor).scaleb(exponents), amount_minor)
            quote.rate = f"{rate.normalize():f}"


def _refuse(quote: QuotePaymentResponse, status: PaymentStatus) -> None:
    quote.status, quote.status_name = status, status.name.lower()
    quote.gsma_category, quote.gsma_code = gsma_error(status)
