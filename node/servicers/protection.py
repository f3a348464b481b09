"""Implements the PaymentsService calls of customer protection, which need a PIN but move no money."""

from __future__ import annotations

from typing import Any

from kibubu.payments.v1 import payments_pb2 as p
from msgspec.structs import replace

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentStatus
from node.payments.kinds import AGENTS, PIN_ALONE
from node.payments.plan import derived_id
from node.service.accounts.blocks import is_locked
from node.service.accounts.identity import read_id_number
from node.service.limits import ID_CHARACTERS_MAX, ID_CHARACTERS_MIN
from node.service.payments import id_checks, own_limits
from node.service.payments.order import Order, Signing
from node.service.payments.pin_orders import pin_of_retry
from node.service.records.transaction import Transaction
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.settings.key_ring import keyed_hash
from node.servicers.payment_lookups import HabitsServicer


class ChecksServicer(HabitsServicer):
    async def CheckIdentity(self, request: p.CheckIdentityRequest, context: Any) -> p.CheckIdentityResponse:
        async with self._guard.call("CheckIdentity", context, leader_only=True):
            id_from_bytes(request.request_id, "request_id")
            if bool(request.agent) == bool(request.agent_msisdn):
                raise InvalidRequestError("agent: give either agent or agent_msisdn, but not both")
            if not (id_number := read_id_number(request.id_number)):
                raise InvalidRequestError(
                    f"id_number: must be {ID_CHARACTERS_MIN} to {ID_CHARACTERS_MAX} digits, or digits and letters"
                )
            await self._barrier()
            status, tries_left = await self._check_identity(request, id_number)
            return p.CheckIdentityResponse(status=status, status_name=status.name.lower(), pin_tries_left=tries_left)

    async def _check_identity(self, request: p.CheckIdentityRequest, id_number: str) -> tuple[PaymentStatus, int]:
        view, currency = self._view, request.currency
        caller = p.Payment(payer=request.agent, payer_msisdn=request.agent_msisdn, currency=currency)
        _, agent = view.parties.caller(view.tariffs.ledger_of(currency), ("agent",), caller, 0)
        if view.parties.kind_of(agent) not in AGENTS:
            return PaymentStatus.PAYER_IS_NO_AGENT, 0
        account = view.parties.customer(currency, request.msisdn)
        attempt = keyed_hash(view.pin_key, b"id check %d" % account, request.request_id, id_number.encode())
        status, tries_left = await self._check_pin(agent, int.from_bytes(attempt), request.pin, Signing())
        if not status:
            transaction = Transaction(view.store, view.time_ns(), "payments")
            status = id_checks.compare(transaction, account, agent, id_number, attempt.hex())
            if not await transaction.commit(self._admission):
                raise NotAppliedError("the customer's identity check changed meanwhile; try again")
        return status, tries_left

    async def ManageOwnLimit(self, request: p.ManageOwnLimitRequest, context: Any) -> p.ManageOwnLimitResponse:
        async with self._guard.call("ManageOwnLimit", context, leader_only=True):
            request_id, view = id_from_bytes(request.request_id, "request_id"), self._view
            if request.limit_minor < 0:
                raise InvalidRequestError("limit_minor: must not be negative")
            await self._barrier()
            account = view.parties.customer(request.currency, request.msisdn)
            status, tries_left = await self._manage_limit(request, request_id, account)
            return p.ManageOwnLimitResponse(
                status=status, status_name=status.name.lower(), pin_tries_left=tries_left,
                limit=None if status else own_limits.described(view.store, account, view.time_ns()),
            )  # fmt: skip

    async def _manage_limit(
        self, request: p.ManageOwnLimitRequest, request_id: int, account: int
    ) -> tuple[PaymentStatus, int]:
        view, limit_minor = self._view, request.limit_minor
        if not account:
            return PaymentStatus.PAYER_NOT_FOUND, 0
        raise_h = self._limit_raise_h(request.currency)
        if not raise_h or view.parties.kind_of(account) != AccountKind.CUSTOMER:
            return PaymentStatus.TARIFF_MISSING, 0
        if not request.HasField("limit_minor"):
            return await self._check_pin(account, request_id, request.pin, Signing())
        # Without a refusal, these commands are logged if the PIN is accepted, under the account's lock and only once.
        signing = Signing(
            with_refusal=lambda: own_limits.changing(view.store, account, limit_minor, view.time_ns(), raise_h)
        )
        return await self._check_pin(account, derived_id(request_id, f"own limit {limit_minor}"), request.pin, signing)

    def _limit_raise_h(self, currency: str) -> int:
        """Return the wait for a higher limit, or 0 if own limits are not offered."""
        settings = self._view.protection(self._view.tariffs.ledger_of(currency), self._view.time_ns())
        return settings.own_limit_raise_h if settings is not None else 0

    async def _check_pin(self, account: int, request_id: int, pin: str, signing: Signing) -> tuple[PaymentStatus, int]:
        """Return the status and the tries left. The same ID with the same PIN is one attempt."""
        store = self._view.store
        order = Order(request_id, PIN_ALONE, store.columns.item(account, Column.LEDGER), 0, account, account)
        outcome = await self._pipeline.decide(replace(pin_of_retry(self._view, order, pin), signing=signing), pin)
        if not outcome.status and is_locked(store, account):  # A retry must not confirm a guess that was not counted.
            return PaymentStatus.PIN_LOCKED, 0
        return PaymentStatus(outcome.status), outcome.pin_tries_left
