"""Implements CallbacksService, which manages a business's callback deliveries, URLs and signing secrets.

A caller reads only the deliveries that its API key may see.
"""

from __future__ import annotations

import asyncio
import hashlib
from bisect import bisect_left
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from itertools import islice
from typing import Any, NamedTuple

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1 import callbacks_pb2_grpc
from kibubu.business.v1.common_pb2 import REASON_FORBIDDEN, REASON_INVALID, REASON_NOT_FOUND, REASON_WRONG_STATE
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ, Right
from kibubu.raft.v1 import raft_pb2

from node.outputs.callbacks import limits, records
from node.outputs.callbacks.dispatch import CallbackContext, Dispatcher
from node.outputs.callbacks.limits import LIST_WALK_MAX, VERSIONS_SHOWN_MAX
from node.service.api_keys.keys import BUSINESS_FORM, ApiKey, Keys
from node.service.operations import parties
from node.service.operations.personal_data import add_payer_name
from node.service.operations.refusals import RefusedError
from node.service.records.record_type import long_read
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.errors import InvalidRequestError, ServiceError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.roles import STAFF
from node.storage.books.ledger_store import LedgerStore

_MOVES_MONEY = (RIGHT_COLLECT, RIGHT_PAY_OUT)  # The secret can forge callbacks, so the right to read is not enough.


class DeliveryHistory:
    def __init__(self, store: LedgerStore, business: str, key: ApiKey | None) -> None:
        """An operator passes no key, and may see all deliveries."""
        self._store, self._business, self._key = store, business, key
        self._accounts = {one.account_number for one in key.accounts} if key and RIGHT_READ in key.rights else set()

    def one(self, number: int) -> pb.Delivery:
        delivery = self._read(number)
        if not delivery.number or not self._is_visible(delivery):
            raise RefusedError(REASON_NOT_FOUND, "number", "there is no such delivery")
        return delivery

    def attempts(self, number: int) -> list[pb.Attempt]:
        """Return the delivery's attempts, newest first."""
        key = records.delivery_key(self._business, number)
        deliveries = (one.value for one in records.DELIVERY.versions(self._store, key, limit=VERSIONS_SHOWN_MAX))
        return list({one.attempts: one.last_attempt for one in deliveries if one.attempts}.values())

    def page(
        self, wanted: pb.ListDeliveriesRequest | pb.ResendDeliveriesRequest, size: int
    ) -> tuple[list[pb.Delivery], int]:
        """Return a page of deliveries, oldest first, and the number after which the next starts, or 0 at the end."""
        last = records.OUTBOX.read_or_empty(self._store, self._business).deliveries
        numbers = range(wanted.after_number + 1, last + 1)
        first = bisect_left(numbers, wanted.since_time_ns, key=lambda number: self._read(number).queue_time_ns)
        found, number = [], last
        for number in numbers[first : first + LIST_WALK_MAX]:
            delivery = self._read(number)
            if wanted.state in (pb.DELIVERY_STATE_UNSPECIFIED, delivery.state) and self._is_visible(delivery):
                found.append(delivery)
                if len(found) == size:
                    break
        return found, number if number < last else 0

    def newest(self, size: int, before: int) -> tuple[list[pb.Delivery], int]:
        """Return the latest deliveries below a number, or of all if it is 0, and the number for the next page."""
        last = records.OUTBOX.read_or_empty(self._store, self._business).deliveries
        last = min(last, before - 1) if before else last
        numbers = range(last, max(last - LIST_WALK_MAX, 0), -1)
        found = list(islice(filter(self._is_visible, map(self._read, numbers)), size))
        oldest = found[-1].number if len(found) == size else min(numbers, default=0)
        return found, oldest if oldest > 1 else 0

    def _read(self, number: int) -> pb.Delivery:
        return records.DELIVERY.read_or_empty(self._store, records.delivery_key(self._business, number))

    def _is_visible(self, delivery: pb.Delivery) -> bool:
        return self._key is None or delivery.key_id == self._key.key_id or delivery.account_number in self._accounts


class _Caller(NamedTuple):
    business: str
    author: str
    key: ApiKey | None = None  # None for an operator


class CallbacksServicer(callbacks_pb2_grpc.CallbacksServiceServicer):
    def __init__(
        self, shared: CallbackContext, keys: Keys, registrations: records.Registrations, barrier: ReadBarrier,
        guard: Guard, dispatch: Callable[[], Dispatcher],
    ) -> None:  # fmt: skip
        self._view, self._store, self._admission = shared.view, shared.view.store, shared.admission
        self._keys, self._registrations = keys, registrations
        self._barrier, self._guard, self._dispatch = barrier, guard, dispatch

    async def ListDeliveries(self, request: pb.ListDeliveriesRequest, context: Any) -> pb.ListDeliveriesResponse:
        async with self._answering(response := pb.ListDeliveriesResponse(), context):
            history = await self._history(self._caller(request, context))
            _check_at_most("page_size", request.page_size, limits.LIST_MAX)
            size = request.page_size or limits.LIST_DEFAULT
            if request.newest_first:
                deliveries, response.next_before_number = await long_read(
                    self._store, history.newest, size, request.before_number
                )
            else:
                deliveries, response.next_after_number = await long_read(self._store, history.page, request, size)
            response.deliveries.extend(deliveries)
            for delivery in response.deliveries:
                self._show(delivery)
        return response

    async def GetDelivery(self, request: pb.GetDeliveryRequest, context: Any) -> pb.GetDeliveryResponse:
        async with self._answering(response := pb.GetDeliveryResponse(), context):
            history = await self._history(self._caller(request, context))
            response.delivery.CopyFrom(history.one(request.number))
            self._show(response.delivery)
            response.attempts.extend(await long_read(self._store, history.attempts, request.number))
        return response

    async def ResendDeliveries(self, request: pb.ResendDeliveriesRequest, context: Any) -> pb.ResendDeliveriesResponse:
        async with self._answering(response := pb.ResendDeliveriesResponse(), context):
            caller, dispatch = self._caller(request, context), self._dispatch()
            if dispatch.writer.is_behind:
                raise self._guard.queue_full("resends", "too many callbacks are being queued; nothing was applied")
            history = await self._history(caller)
            if request.HasField("number"):
                deliveries = [history.one(request.number)]
                if obstacle := self._obstacle(caller, deliveries[0]):
                    raise RefusedError(REASON_WRONG_STATE, "number", obstacle)
            else:
                deliveries, response.next_after_number = await long_read(
                    self._store, history.page, request, limits.LIST_WALK_MAX
                )
            for delivery in deliveries:
                if not self._obstacle(caller, delivery):
                    dispatch.resend(caller.business, delivery.number, self._url_now(caller, delivery))
                    response.count += 1
                    if self._store.database.archived_position and not response.count % limits.ARCHIVED_RESENDS_MAX:
                        await dispatch.writer.flush()
            await dispatch.writer.flush()
        return response

    async def SwitchAddressOn(self, request: pb.SwitchAddressOnRequest, context: Any) -> pb.SwitchAddressOnResponse:
        async with self._answering(response := pb.SwitchAddressOnResponse(), context):
            caller = self._caller(request, context, *_MOVES_MONEY)
            if not records.SWITCH.version(self._store, records.address_key(caller.business, request.url)):
                raise RefusedError(REASON_NOT_FOUND, "url", "this URL has never been switched off")
            if commands := self._switching_on(caller, request.url):
                await self._admission.submit(commands=commands)
        return response

    async def RegisterAddresses(
        self, request: pb.RegisterAddressesRequest, context: Any
    ) -> pb.RegisterAddressesResponse:
        async with self._answering(response := pb.RegisterAddressesResponse(), context):
            caller, registration = self._caller(request, context, RIGHT_COLLECT), request.registration
            self._caller(request, context, RIGHT_READ)  # Confirmations reveal every payment and the balance.
            self._check_account(caller, request.account_number)
            _check_registration(registration)
            registration.DiscardUnknownFields()
            has_validation = self._has_validation(request.account_number)
            if has_validation and records.has_one_url(registration):
                raise RefusedError(REASON_INVALID, "validation_url", records.ONE_URL_FOR_BOTH)
            registration.business, registration.is_validation_off = caller.business, has_validation is False
            commands = self._switching_on(caller, registration.confirmation_url)
            if registration != self._registrations.of(request.account_number):  # Some clients register at every start.
                account, request_id = request.account_number, _request_id(caller, request)
                commands.append(
                    records.REGISTRATION.put(account, registration, request_id=request_id, author=caller.author)
                )
            if commands:
                await self._admission.submit(commands=commands)
        return response

    async def GetAddresses(self, request: pb.GetAddressesRequest, context: Any) -> pb.GetAddressesResponse:
        async with self._answering(response := pb.GetAddressesResponse(), context):
            self._check_account(self._caller(request, context, RIGHT_COLLECT, RIGHT_READ), request.account_number)
            response.registration.CopyFrom(self._registrations.of(request.account_number) or pb.Registration())
            response.registration.is_validation_off = self._has_validation(request.account_number) is False
        return response

    async def GetSigningSecrets(
        self, request: pb.GetSigningSecretsRequest, context: Any
    ) -> pb.GetSigningSecretsResponse:
        async with self._answering(response := pb.GetSigningSecretsResponse(), context):
            caller = self._caller(request, context, *_MOVES_MONEY)
            response.secrets.extend(records.signing_secrets(self._view, caller.business))
        return response

    async def ChangeSigningSecret(
        self, request: pb.ChangeSigningSecretRequest, context: Any
    ) -> pb.ChangeSigningSecretResponse:
        async with self._answering(response := pb.ChangeSigningSecretResponse(), context):
            caller = self._caller(request, context, *_MOVES_MONEY)
            overlap_s = request.overlap_s if request.HasField("overlap_s") else limits.OVERLAP_S_DEFAULT
            _check_at_most("overlap_s", overlap_s, limits.OVERLAP_S_MAX)
            # The ledger applies an ID once, so a retry does not rotate the secret twice.
            request_id = _request_id(caller, request)
            salts = records.next_salts(self._view, caller.business, request_id, overlap_s)
            command = records.SALTS.put(caller.business, salts, request_id=request_id, author=caller.author)
            await self._admission.submit(commands=[command])
            response.secrets.extend(records.signing_secrets(self._view, caller.business))
        return response

    @asynccontextmanager
    async def _answering(self, response: Any, context: Any) -> AsyncIterator[None]:
        async with self._guard.call(response.DESCRIPTOR.name.removesuffix("Response"), context, leader_only=True):
            await self._barrier()
            try:
                yield
            except RefusedError as error:
                response.refusal.CopyFrom(error.refusal)

    def _caller(self, request: Any, context: Any, *rights: Right.ValueType) -> _Caller:
        """Identify the caller as staff acting for a business, or by an API key, which needs one of the `rights`."""
        if request.business and role_of(context.auth_context()) in ("operator", *STAFF):
            if not BUSINESS_FORM.fullmatch(request.business):
                raise RefusedError(REASON_INVALID, "business", "must be 2 to 32 lowercase letters, digits and hyphens")
            return _Caller(request.business, person_of(context.auth_context()))
        key = parties.key_of(self._keys, request.credential)
        if rights:
            parties.require(key, *rights)
        return _Caller(key.business, key.key_id, key)

    def _has_validation(self, account: int) -> bool | None:
        owned = self._keys.business_account(account)
        return owned.has_validation if owned is not None else False

    def _show(self, delivery: pb.Delivery) -> None:
        add_payer_name(self._view, delivery.event)
        delivery.customer_accounts[:], delivery.registration_id = [], b""

    async def _history(self, caller: _Caller) -> DeliveryHistory:
        """Return the caller's deliveries, after storing those that it may have received already."""
        with suppress(ServiceError, TimeoutError):  # Reading must work while nothing can be written.
            async with asyncio.timeout(limits.FLUSH_WAIT_S):
                await self._dispatch().flush(caller.business)
        return DeliveryHistory(self._store, caller.business, caller.key)

    def _check_account(self, caller: _Caller, account: int) -> None:
        is_bound = caller.key is None or parties.own_account(caller.key, account) is not None
        if not is_bound or self._keys.business_of(account) != caller.business:
            raise RefusedError(REASON_FORBIDDEN, "account", "must be one of the caller's own accounts")
        if self._view.parties.kind_of(account) not in records.MERCHANTS:
            raise RefusedError(REASON_INVALID, "account", "must be a till or paybill")

    def _obstacle(self, caller: _Caller, delivery: pb.Delivery) -> str:
        """Return why the delivery cannot be resent, or "" if it can."""
        if delivery.event.HasField("validation"):
            return "a validation request cannot be resent, because its payment has already been decided"
        if records.is_switched_off(self._store, caller.business, self._url_now(caller, delivery)):
            return "the delivery's URL was switched off after it responded with HTTP 410; switch it on first"
        return ""

    def _url_now(self, caller: _Caller, delivery: pb.Delivery) -> str:
        """Return the URL to resend to. A confirmation goes to the URL that the business has registered now."""
        event = delivery.event
        now = self._registrations.of(delivery.account_number) if event.HasField("confirmation") else None
        if now is None or (now.business, now.dialect) != (caller.business, event.dialect):
            return event.url
        return now.confirmation_url or event.url

    def _switching_on(self, caller: _Caller, url: str) -> list[raft_pb2.Command]:
        if not records.is_switched_off(self._store, caller.business, url):
            return []
        return [records.SWITCH.put(records.address_key(caller.business, url), pb.AddressSwitch(), author=caller.author)]


def _request_id(caller: _Caller, request: pb.RegisterAddressesRequest | pb.ChangeSigningSecretRequest) -> bytes:
    """Return a hash of the caller's request ID, so that a caller cannot use up an ID that the ledger needs."""
    if not request.request_id:
        raise InvalidRequestError("request_id: must not be empty")
    name = f"{request.DESCRIPTOR.name}\0{caller.business}\0".encode() + request.request_id
    return hashlib.blake2b(name, digest_size=16, person=b"callbacks").digest()


def _check_registration(registration: pb.Registration) -> None:
    """Check the sizes of a registration's fields. Each edge's own settings decide which URLs it may call."""
    _check_at_most("dialect", len(registration.dialect.encode()), limits.DIALECT_BYTES_MAX, " bytes")
    _check_at_most("context", len(registration.context), limits.CONTEXT_BYTES_MAX, " bytes")
    for field in ("confirmation_url", "validation_url"):
        _check_at_most(field, len(getattr(registration, field).encode()), limits.URL_BYTES_MAX, " bytes")


def _check_at_most(field: str, value: int, maximum: int, unit: str = "") -> None:
    if value > maximum:
        raise RefusedError(REASON_INVALID, field, f"must be at most {maximum}{unit}")
