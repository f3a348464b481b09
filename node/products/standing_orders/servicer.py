"""Implements StandingOrdersService. Creating and resuming an order need the PIN; pausing and cancelling do not."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Any

from kibubu.standing_orders.v1 import standing_orders_pb2 as pb
from kibubu.standing_orders.v1 import standing_orders_pb2_grpc
from kibubu.standing_orders.v1.standing_orders_pb2 import StandingOrderResponse as Response

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.plan import derived_id
from node.products.standing_orders import orders, rules
from node.products.standing_orders.records import RUN, OrderStore, digest_of
from node.service.operations.stored import Draft
from node.service.payments.order import OK
from node.service.payments.stored import StoredPayments
from node.service.product import ProductServicer
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import leader_only

RUNS_LISTED_MAX, INSTALMENTS_LISTED_MAX = 62, 12


class StandingOrdersServicer(ProductServicer, standing_orders_pb2_grpc.StandingOrdersServiceServicer):
    @leader_only
    async def QuoteStandingOrder(self, request: pb.QuoteStandingOrderRequest, context: Any) -> Response:
        await self._barrier()
        view, order_store = self._view, OrderStore(self._view)
        new = _drafted(order_store, view.parties.customer(request.terms.currency, request.msisdn), request.terms)
        if isinstance(new, Response):
            return new
        new.hides_name = await self._hides_name(new.account_number, request.terms)
        return _response(OK, order_store.shown(new))

    async def _hides_name(self, account: int, terms: pb.Terms) -> bool:
        """Count the look-up of a person's name as a quote does, because an order can be cancelled without paying."""
        number = normalised(terms.payee, terms.currency) if terms.kind == PaymentKind.SEND_MONEY else ""
        return bool(number) and not await self._view.name_lookups.may_show(account, number, self._admission)

    @leader_only
    async def CreateStandingOrder(self, request: pb.CreateStandingOrderRequest, context: Any) -> Response:
        request_id = id_from_bytes(request.request_id, "request_id")
        await self._barrier()
        view, currency = self._view, request.terms.currency
        earlier = OrderStore(view).created_by(_id_by_phone(request))
        account = earlier.account_number if earlier else view.parties.customer(currency, request.msisdn)
        if not account:
            return _response(PaymentStatus.PAYER_NOT_FOUND)
        credentials = orders.credentials_of(self._view, account)
        if refusal := await self._pin_refusal(account, currency, request, credentials):
            return refusal
        hides_name = await self._hides_name(account, request.terms)
        own_id = derived_id(request_id, "standing order", account).to_bytes(16, "big")
        create = partial(self._create, account, own_id, request, credentials, hides_name)
        return await self._parts.operations.write(create)

    async def _pin_refusal(
        self, account: int, currency: str, request: pb.CreateStandingOrderRequest | pb.ChangeStandingOrderRequest,
        credentials: tuple[int, int],
    ) -> Response | None:  # fmt: skip
        """Return the refusal of a PIN, or None. A retry is the same attempt only while the PIN and SIM are the same."""
        purpose = b"standing order %d %d" % credentials
        outcome = await self._check_pin(currency, account, request.pin, purpose, request.request_id)
        return _response(PaymentStatus(outcome.status), tries_left=outcome.pin_tries_left) if outcome.status else None

    def _create(
        self, account: int, request_id: bytes, request: pb.CreateStandingOrderRequest, credentials: tuple[int, int],
        hides_name: bool, draft: Draft,
    ) -> Response:  # fmt: skip
        order_store = OrderStore(self._view, draft)
        if (earlier := order_store.created_by(request_id)) is not None:
            if not _is_same(earlier, request):
                return _response(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
            return _response(OK, order_store.shown(earlier))
        new = _drafted(order_store, account, request.terms)
        if isinstance(new, Response):
            return new
        if digest_of(new, new.fee_max_minor) != request.quote_digest:
            return _response(PaymentStatus.PRICE_HAS_CHANGED)
        new.hides_name = hides_name
        order_store.approve(new, new.fee_max_minor, credentials)
        order_store.add(new, request_id)
        order_store.remember(new, _id_by_phone(request))
        return _response(OK, order_store.shown(new))

    @leader_only
    async def ChangeStandingOrder(self, request: pb.ChangeStandingOrderRequest, context: Any) -> Response:
        if request.state not in (pb.ORDER_STATE_ACTIVE, pb.ORDER_STATE_PAUSED, pb.ORDER_STATE_CANCELLED):
            raise InvalidRequestError("state: must be active, paused or cancelled")
        await self._barrier()
        account = self._view.parties.customer(request.currency, request.msisdn)
        if OrderStore(self._view).by_number(account, request.number) is None:
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        credentials = orders.credentials_of(self._view, account)
        if request.state == pb.ORDER_STATE_ACTIVE:
            id_from_bytes(request.request_id, "request_id")
            if refusal := await self._pin_refusal(account, request.currency, request, credentials):
                return refusal
        return await self._write_change(account, request, credentials)

    @leader_only
    async def StopStandingOrder(self, request: pb.StopStandingOrderRequest, context: Any) -> Response:
        await self._barrier()
        change = pb.ChangeStandingOrderRequest(number=request.number, state=pb.ORDER_STATE_CANCELLED)
        return await self._write_change(request.account_number, change, (0, 0))

    async def _write_change(
        self, account: int, request: pb.ChangeStandingOrderRequest, credentials: tuple[int, int]
    ) -> Response:
        response = await self._parts.operations.write(partial(self._change, account, request, credentials))
        if response is None:
            busy = "an instalment of this order is being paid; nothing was applied, so try again"
            raise self._guard.queue_full("same_payment", busy)
        return response

    def _change(
        self, account: int, request: pb.ChangeStandingOrderRequest, credentials: tuple[int, int], draft: Draft
    ) -> Response | None:
        order_store = OrderStore(self._view, draft)
        stored = order_store.by_number(account, request.number)
        if stored is None:
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        if order_store.is_over(stored):
            is_done = request.state == pb.ORDER_STATE_CANCELLED
            return _response(OK if is_done else PaymentStatus.REQUEST_EXPIRED, order_store.shown(stored))
        if not draft.claim(orders.claim_of(stored)):
            return None
        is_request = stored.state == pb.ORDER_STATE_REQUESTED
        if request.state == pb.ORDER_STATE_ACTIVE:
            own_id = orders.id_of(stored, f"approval {request.request_id.hex()}").to_bytes(16, "big")
            if order_store.created_by(own_id) is not None:  # A late retry must not undo a pause.
                return _response(OK, order_store.shown(stored))
            status, _, fee = order_store.quote(stored)
            if status or order_store.shown_digest(stored, fee.fee_minor) != request.quote_digest:
                return _response(status or PaymentStatus.PRICE_HAS_CHANGED)
            if is_request and order_store.is_full(account, request.currency):
                return _too_many()
            order_store.approve(stored, fee.fee_minor, credentials)
            order_store.remember(stored, own_id)
        elif is_request and request.state == pb.ORDER_STATE_PAUSED:
            return _response(PaymentStatus.REQUEST_NOT_FOUND)
        else:
            stored.state = request.state
        order_store.save(stored)
        if is_request:
            self._parts.operations.wake(stored.operation_id)
        return _response(OK, order_store.shown(stored))

    async def ListStandingOrders(
        self, request: pb.ListStandingOrdersRequest, context: Any
    ) -> pb.ListStandingOrdersResponse:
        await self._barrier()
        order_store, account = OrderStore(self._view), self._view.parties.customer(request.currency, request.msisdn)
        return pb.ListStandingOrdersResponse(orders=map(order_store.shown, order_store.open_of(account)))

    async def GetAccountOrders(
        self, request: pb.GetAccountOrdersRequest, context: Any
    ) -> pb.ListStandingOrdersResponse:
        await self._barrier()
        order_store, response = OrderStore(self._view), pb.ListStandingOrdersResponse()
        for stored in order_store.of_account(request.account_number):
            shown = order_store.shown(stored)
            attempts = self._instalments(stored, order_store.today(stored.terms.currency))
            shown.instalments.extend(islice(attempts, INSTALMENTS_LISTED_MAX))
            response.orders.append(shown)
        return response

    def _instalments(self, stored: pb.StoredOrder, today: int) -> Iterator[pb.Instalment]:
        terms, payments = stored.terms, StoredPayments(self._view)
        last = min(today, terms.last_day or today) if terms.every_days or terms.every_months else terms.first_day
        first = max(terms.first_day, last - INSTALMENTS_LISTED_MAX * rules.interval_days_max(terms))
        for day in (day for day in range(last, first - 1, -1) if rules.is_due(terms, day)):
            number = orders.payment_id(stored, day)
            if (payment := self._view.history.payment(number)) is not None:
                outcome = payments.outcome_in(payment)
                yield pb.Instalment(
                    due_day=day, payment_id=number.to_bytes(16, "big"), status_name=outcome.status_name,
                    receipt=outcome.receipt,
                )  # fmt: skip

    async def ListRuns(self, request: pb.ListRunsRequest, context: Any) -> pb.ListRunsResponse:
        if request.currency not in CURRENCIES:
            raise InvalidRequestError("currency: must be a known currency code")
        await self._barrier()
        versions = RUN.versions(self._store, request.currency, limit=RUNS_LISTED_MAX)
        return pb.ListRunsResponse(runs=[one.value for one in versions])


def _drafted(order_store: OrderStore, account: int, terms: pb.Terms) -> pb.StoredOrder | Response:
    if problem := rules.schedule_problem(terms, order_store.today(terms.currency)):
        raise InvalidRequestError(f"terms.{problem}")
    new = order_store.drafted(account, terms)
    if isinstance(new, PaymentStatus):
        return _response(new)
    return _too_many() if order_store.is_full(account, terms.currency) else new


def _id_by_phone(request: pb.CreateStandingOrderRequest) -> bytes:
    """Return the ID under which a retry finds its order after the customer's number has changed."""
    phone = f"{request.terms.currency} {normalised(request.msisdn, request.terms.currency)}"
    return derived_id(int.from_bytes(request.request_id), f"standing order of {phone}").to_bytes(16)


def _is_same(earlier: pb.StoredOrder, request: pb.CreateStandingOrderRequest) -> bool:
    names = ("kind", "reference", "amount_minor", "every_days", "every_months", "last_day")
    has_same_terms = all(getattr(earlier.terms, name) == getattr(request.terms, name) for name in names)
    return has_same_terms and digest_of(earlier, earlier.fee_max_minor) == request.quote_digest


def _response(status: PaymentStatus, order: pb.StandingOrder | None = None, *, tries_left: int = 0) -> Response:
    return Response(status=status, status_name=status.name.lower(), order=order, pin_tries_left=tries_left)


def _too_many() -> Response:
    return Response(status=PaymentStatus.TARIFF_MISSING, status_name="too_many_orders")
