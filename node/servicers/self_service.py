"""Implements the PaymentsService calls that move no money.

They cover profiles, recent payees, disputes and repeat rules, and the calls of customer protection, which need a PIN.
"""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import CommandStatus, PaymentStatus
from node.payments.kinds import AGENTS, BUSINESS_KEYS, PIN_ALONE
from node.payments.plan import content_hash, derived_id
from node.payments.receipts import parse_receipt
from node.products.customers.records import CustomerStates, profile_of
from node.products.reversals import records
from node.products.reversals.rules import PaymentReturns
from node.service import sources
from node.service.accounts.identity import read_id_number
from node.service.limits import (
    HABITS_IN_CALL_MAX,
    ID_CHARACTERS_MAX,
    ID_CHARACTERS_MIN,
    PAYMENTS_IN_CALL_MAX,
    REPEAT_WINDOW_S_MAX,
)
from node.service.payments import own_limits, protection
from node.service.payments.order import OK, Order, Signing
from node.service.payments.pin_orders import current_verdict, pin_of_retry
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.quotes import identify_number
from node.service.payments.recent_payees import CpuBudget, HistoryCache, RecentPayees, forget_biller_command
from node.service.payments.repeats import REPEAT_RULE
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView, moment_ns
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import check_count, id_from_bytes, with_status
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.key_ring import keyed_hash
from node.storage.books.ledger_store import StoredPayment

_BUSY = pb.Habits(is_busy=True)
_APPLIED = (CommandStatus.OK, CommandStatus.EXISTS)


class SelfServiceServicer(Servicer):
    def __init__(
        self, view: LedgerView, pipeline: PaymentPipeline, barrier: ReadBarrier, guard: Guard, admission: Admission
    ) -> None:
        self._states = CustomerStates(view)
        self._view = view
        self._pipeline = pipeline
        self._barrier = barrier
        self._guard = guard
        self._admission = admission
        self._budget = CpuBudget(lambda: pipeline.queue_length)
        self._histories = HistoryCache()
        self._stored, self._returns = StoredPayments(view), PaymentReturns(view)

    @leader_only
    async def GetProfiles(self, request: pb.GetProfilesRequest, context: Any) -> pb.GetProfilesResponse:
        # Every session calls this, so it skips the read barrier. It still needs the leader, because a lagging follower
        # could report that a customer has no account.
        check_count("phones", len(request.phones), PAYMENTS_IN_CALL_MAX)
        as_of_ns = moment_ns(self._view)
        phones = [self._states.phone(one.currency, one.msisdn) for one in request.phones]
        return pb.GetProfilesResponse(profiles=[profile_of(self._states, one, as_of_ns) for one in phones])

    @leader_only
    async def IdentifyNumbers(self, request: pb.IdentifyNumbersRequest, context: Any) -> pb.IdentifyNumbersResponse:
        # The quote that follows has the read barrier.
        check_count("numbers", len(request.numbers), PAYMENTS_IN_CALL_MAX)
        return pb.IdentifyNumbersResponse(identities=[identify_number(self._view, one) for one in request.numbers])

    @leader_only
    async def GetHabits(self, request: pb.GetHabitsRequest, context: Any) -> pb.GetHabitsResponse:
        check_count("queries", len(request.queries), HABITS_IN_CALL_MAX)
        if self._budget.is_spent():
            return pb.GetHabitsResponse(habits=[_BUSY] * len(request.queries))
        # A list of the current state guarantees nothing, so it needs no read barrier.
        if any(query.as_of_ns for query in request.queries):
            await self._barrier()
        habits = await asyncio.to_thread(lambda: [self._habits(query) for query in request.queries])
        return pb.GetHabitsResponse(habits=habits)

    def _habits(self, query: pb.HabitsQuery) -> pb.Habits:
        if self._budget.is_spent():
            return _BUSY
        view, began_s = self._view, sources.thread_time()
        account = view.parties.customer(query.currency, query.msisdn)
        habits = RecentPayees(view, account, query.as_of_ns, self._histories).habits(query.only)
        self._budget.spend(sources.thread_time() - began_s)
        return habits

    @leader_only
    async def ForgetBiller(self, request: pb.ForgetBillerRequest, context: Any) -> pb.OwnAccountResponse:
        await self._barrier()
        view = self._view
        account = view.parties.customer(request.currency, request.msisdn)
        if not account:
            return with_status(pb.OwnAccountResponse, PaymentStatus.PAYER_NOT_FOUND)
        biller = view.parties.account(view.tariffs.ledger_of(request.currency), "paybill", request.paybill)
        command = forget_biller_command(view, account, biller, request.reference)
        return with_status(pb.OwnAccountResponse, OK, position=await self._write(command) if command is not None else 0)

    @leader_only
    async def DisputeReversal(self, request: pb.DisputeReversalRequest, context: Any) -> pb.DisputeReversalResponse:
        check_names_one_payment(request)
        await self._barrier()
        reversal = await self._own_reversal(request)
        if reversal is None:
            return with_status(pb.DisputeReversalResponse, PaymentStatus.ORIGINAL_NOT_FOUND)
        if self._view.history.end(reversal) != layout.ACTIVE:
            return with_status(pb.DisputeReversalResponse, PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
        if not records.dispute_time_ns(self._view.store, reversal):
            await self._write(records.dispute_command(reversal, self._view.pin_key))
        described = self._returns.described(reversal, int(reversal.record["amount_minor"]))
        return with_status(pb.DisputeReversalResponse, OK, reversal=described)

    async def _own_reversal(self, request: pb.DisputeReversalRequest) -> StoredPayment | None:
        """Return the reversal that the request names, or None unless it reserved this phone's money."""
        currency, msisdn = request.currency, request.msisdn
        if request.number:
            payment_id = await asyncio.to_thread(self._returns.numbered, currency, msisdn, request.number)
        else:
            payment_id = request.payment_id or await self._id_of_receipt(request.receipt)
        stored = self._view.history.named(payment_id)
        if stored is None or int(stored.record["status"]) != PaymentStatus.REVERSAL_IS_RESERVED:
            return None
        return stored if int(stored.record["payer_account"]) == self._view.parties.customer(currency, msisdn) else None

    async def _id_of_receipt(self, receipt: str) -> bytes:
        receipt = receipt.strip().upper()
        place = parse_receipt(receipt)
        if place is None:
            return b""
        return (await asyncio.to_thread(self._stored.lookup_receipt, place, receipt)).payment.payment_id

    async def _write(self, command: raft_pb2.Command) -> int:
        (outcome,) = (await self._admission.submit(commands=[command])).commands
        if outcome.status not in _APPLIED:
            raise NotAppliedError("a concurrent change prevented this one; nothing was applied, so try again")
        return outcome.position

    @leader_only
    async def SetRepeatRule(self, request: pb.SetRepeatRuleRequest, context: Any) -> pb.OwnAccountResponse:
        request_id = id_from_bytes(request.request_id, "request_id")
        if not request_id:
            raise InvalidRequestError("request_id: must not be zero")
        if request.window_s > REPEAT_WINDOW_S_MAX:
            raise InvalidRequestError(f"window_s: must be at most {REPEAT_WINDOW_S_MAX}, not {request.window_s}")
        await self._barrier()
        ledger, shown = self._view.tariffs.ledger_of(request.currency), context.auth_context()
        account = self._business(ledger, request)
        if not account:
            return with_status(pb.OwnAccountResponse, PaymentStatus.PAYER_NOT_FOUND)
        author = person_of(shown)
        if request.pin or role_of(shown) != "operator":
            author = "its owner"
            content = content_hash(PIN_ALONE.kind, str(account), "", request.window_s, "", REPEAT_RULE.name)
            order = Order(request_id, PIN_ALONE, ledger, content, account, account)
            signed = await self._pipeline.decide(order, request.pin)
            if self._view.store.remembered(request.request_id) is None:
                signed = current_verdict(self._view, account, signed)
            if signed.status:
                return with_status(
                    pb.OwnAccountResponse, PaymentStatus(signed.status), pin_tries_left=signed.pin_tries_left
                )
        command = REPEAT_RULE.put(account, request.window_s, request_id=request.request_id, author=author)
        (outcome,) = (await self._admission.submit(commands=[command])).commands
        if outcome.status not in _APPLIED:
            return with_status(pb.OwnAccountResponse, PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
        return with_status(pb.OwnAccountResponse, OK, position=outcome.position)

    def _business(self, ledger: int, request: pb.SetRepeatRuleRequest) -> int:
        keys = [key for key in BUSINESS_KEYS if request.handle_key in ("", key)]
        accounts = {self._view.parties.account(ledger, key, request.business) for key in keys} - {0}
        if not keys or len(accounts) > 1:
            raise InvalidRequestError(f"handle_key: must say which of {', '.join(BUSINESS_KEYS)} is meant")
        return max(accounts, default=0)

    @leader_only
    async def CheckIdentity(self, request: pb.CheckIdentityRequest, context: Any) -> pb.CheckIdentityResponse:
        id_from_bytes(request.request_id, "request_id")
        if bool(request.agent) == bool(request.agent_msisdn):
            raise InvalidRequestError("agent: give either agent or agent_msisdn, but not both")
        if not (id_number := read_id_number(request.id_number)):
            raise InvalidRequestError(
                f"id_number: must be {ID_CHARACTERS_MIN} to {ID_CHARACTERS_MAX} digits, or digits and letters"
            )
        await self._barrier()
        status, tries_left = await self._check_identity(request, id_number)
        return with_status(pb.CheckIdentityResponse, status, pin_tries_left=tries_left)

    async def _check_identity(self, request: pb.CheckIdentityRequest, id_number: str) -> tuple[PaymentStatus, int]:
        view, currency = self._view, request.currency
        caller = pb.Payment(payer=request.agent, payer_msisdn=request.agent_msisdn, currency=currency)
        _, agent = view.parties.caller(view.tariffs.ledger_of(currency), ("agent",), caller, 0)
        if view.parties.kind_of(agent) not in AGENTS:
            return PaymentStatus.PAYER_IS_NO_AGENT, 0
        account = view.parties.customer(currency, request.msisdn)
        attempt = keyed_hash(view.pin_key, b"id check %d" % account, request.request_id, id_number.encode())
        status, tries_left = await self._check_pin(agent, int.from_bytes(attempt), request.pin, Signing())
        if not status:
            transaction = Transaction(view.store, view.time_ns(), "payments")
            status = protection.compare_id_number(transaction, account, agent, id_number, attempt.hex())
            if not await transaction.commit(self._admission):
                raise NotAppliedError("the customer's identity check changed meanwhile; try again")
        return status, tries_left

    @leader_only
    async def ManageOwnLimit(self, request: pb.ManageOwnLimitRequest, context: Any) -> pb.ManageOwnLimitResponse:
        request_id, view = id_from_bytes(request.request_id, "request_id"), self._view
        if request.limit_minor < 0:
            raise InvalidRequestError("limit_minor: must not be negative")
        await self._barrier()
        account = view.parties.customer(request.currency, request.msisdn)
        status, tries_left = await self._manage_limit(request, request_id, account)
        limit = None if status else own_limits.described(view.store, account, view.time_ns())
        return with_status(pb.ManageOwnLimitResponse, status, pin_tries_left=tries_left, limit=limit)

    async def _manage_limit(
        self, request: pb.ManageOwnLimitRequest, request_id: int, account: int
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
        outcome = current_verdict(self._view, account, outcome)
        return PaymentStatus(outcome.status), outcome.pin_tries_left


def check_names_one_payment(request: pb.DisputeReversalRequest | pb.StopPaymentRequest) -> None:
    if [bool(request.payment_id), bool(request.receipt), bool(request.number)].count(True) != 1:
        raise InvalidRequestError("payment_id: give exactly one of payment_id, receipt and number")
