"""Implements the PaymentsService calls that move no money: profiles, recent payees, disputes and repeat rules."""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2

from node.ledger import layout
from node.ledger.statuses import CommandStatus, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, PIN_ALONE
from node.payments.plan import content_hash
from node.payments.receipts import parse_receipt
from node.products.customers.profiles import profile_of
from node.products.customers.registration_state import CustomerStates
from node.products.reversals import disputes
from node.products.reversals.reversible_payments import PaymentReturns
from node.service import sources
from node.service.limits import HABITS_IN_CALL_MAX, PAYMENTS_IN_CALL_MAX, REPEAT_WINDOW_S_MAX
from node.service.payments import saved_billers
from node.service.payments.number_types import identity_of
from node.service.payments.order import OK, Order
from node.service.payments.pipeline import PaymentPipeline
from node.service.payments.recent_payees import CpuBudget, HistoryCache, RecentPayees
from node.service.payments.repeats import REPEAT_RULE
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView, moment_ns
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import check_count, id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import Guard
from node.service.rpc.read_barrier import ReadBarrier
from node.storage.books.ledger_store import StoredPayment

_BUSY = p.Habits(is_busy=True)
_APPLIED = (CommandStatus.OK, CommandStatus.EXISTS)


class HabitsServicer:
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
        self._trails = HistoryCache()
        self._stored, self._returns = StoredPayments(view), PaymentReturns(view)

    async def GetProfiles(self, request: p.GetProfilesRequest, context: Any) -> p.GetProfilesResponse:
        # Every session calls this, so it skips the read barrier. It still needs the leader, because a lagging follower
        # could report that a customer has no account.
        async with self._guard.call("GetProfiles", context, leader_only=True):
            check_count("phones", len(request.phones), PAYMENTS_IN_CALL_MAX)
            as_of_ns = moment_ns(self._view)
            phones = [self._states.phone(one.currency, one.msisdn) for one in request.phones]
            profiles = [profile_of(self._states, one, as_of_ns) for one in phones]
            return p.GetProfilesResponse(profiles=profiles)

    async def IdentifyNumbers(self, request: p.IdentifyNumbersRequest, context: Any) -> p.IdentifyNumbersResponse:
        # The quote that follows has the read barrier.
        async with self._guard.call("IdentifyNumbers", context, leader_only=True):
            check_count("numbers", len(request.numbers), PAYMENTS_IN_CALL_MAX)
            return p.IdentifyNumbersResponse(identities=[identity_of(self._view, one) for one in request.numbers])

    async def GetHabits(self, request: p.GetHabitsRequest, context: Any) -> p.GetHabitsResponse:
        async with self._guard.call("GetHabits", context, leader_only=True):
            check_count("queries", len(request.queries), HABITS_IN_CALL_MAX)
            if self._budget.is_spent():
                return p.GetHabitsResponse(habits=[_BUSY] * len(request.queries))
            # A list of the current state guarantees nothing, so it needs no read barrier.
            if any(query.as_of_ns for query in request.queries):
                await self._barrier()
            habits = await asyncio.to_thread(lambda: [self._habits(query) for query in request.queries])
            return p.GetHabitsResponse(habits=habits)

    def _habits(self, query: p.HabitsQuery) -> p.Habits:
        if self._budget.is_spent():
            return _BUSY
        view, began_s = self._view, sources.thread_time()
        account = view.parties.customer(query.currency, query.msisdn)
        habits = RecentPayees(view, account, query.as_of_ns, self._trails).habits(query.only)
        self._budget.spend(sources.thread_time() - began_s)
        return habits

    async def ForgetBiller(self, request: p.ForgetBillerRequest, context: Any) -> p.OwnAccountResponse:
        async with self._guard.call("ForgetBiller", context, leader_only=True):
            await self._barrier()
            view = self._view
            account = view.parties.customer(request.currency, request.msisdn)
            if not account:
                return _response(PaymentStatus.PAYER_NOT_FOUND)
            biller = view.parties.account(view.tariffs.ledger_of(request.currency), "paybill", request.paybill)
            command = saved_billers.forgetting(view, account, biller, request.reference)
            return _response(OK, await self._write(command) if command is not None else 0)

    async def DisputeReversal(self, request: p.DisputeReversalRequest, context: Any) -> p.DisputeReversalResponse:
        async with self._guard.call("DisputeReversal", context, leader_only=True):
            if [bool(request.payment_id), bool(request.receipt), bool(request.number)].count(True) != 1:
                raise InvalidRequestError("payment_id: give exactly one of payment_id, receipt and number")
            await self._barrier()
            reversal = await self._own_reversal(request)
            if reversal is None:
                return _disputed(PaymentStatus.ORIGINAL_NOT_FOUND)
            if self._view.past.end(reversal) != layout.ACTIVE:
                return _disputed(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
            if not disputes.time_ns(self._view.store, reversal):
                await self._write(disputes.command(reversal, self._view.pin_key))
            return _disputed(OK, self._returns.described(reversal, int(reversal.record["amount_minor"])))

    async def _own_reversal(self, request: p.DisputeReversalRequest) -> StoredPayment | None:
        """Return the reversal that the request names, or None unless it reserved this phone's money."""
        currency, msisdn = request.currency, request.msisdn
        if request.number:
            payment_id = await asyncio.to_thread(self._returns.numbered, currency, msisdn, request.number)
        else:
            payment_id = request.payment_id or await self._id_of_receipt(request.receipt)
        stored = self._view.past.named(payment_id)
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

    async def SetRepeatRule(self, request: p.SetRepeatRuleRequest, context: Any) -> p.OwnAccountResponse:
        async with self._guard.call("SetRepeatRule", context, leader_only=True):
            request_id = id_from_bytes(request.request_id, "request_id")
            if not request_id:
                raise InvalidRequestError("request_id: must not be zero")
            if request.window_s > REPEAT_WINDOW_S_MAX:
                raise InvalidRequestError(f"window_s: must be at most {REPEAT_WINDOW_S_MAX}, not {request.window_s}")
            await self._barrier()
            ledger, shown = self._view.tariffs.ledger_of(request.currency), context.auth_context()
            account = self._business(ledger, request)
            if not account:
                return _response(PaymentStatus.PAYER_NOT_FOUND)
            author = person_of(shown)
            if request.pin or role_of(shown) != "operator":
                author = "its owner"
                content = content_hash(PIN_ALONE.kind, str(account), "", request.window_s, "", REPEAT_RULE.name)
                order = Order(request_id, PIN_ALONE, ledger, content, account, account)
                signed = await self._pipeline.decide(order, request.pin)
                if signed.status:
                    return _response(PaymentStatus(signed.status), pin_tries_left=signed.pin_tries_left)
            command = REPEAT_RULE.put(account, request.window_s, request_id=request.request_id, author=author)
            (outcome,) = (await self._admission.submit(commands=[command])).commands
            if outcome.status not in _APPLIED:
                return _response(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)
            return _response(OK, outcome.position)

    def _business(self, ledger: int, request: p.SetRepeatRuleRequest) -> int:
        keys = [key for key in BUSINESS_KEYS if request.handle_key in ("", key)]
        accounts = {self._view.parties.account(ledger, key, request.business) for key in keys} - {0}
        if not keys or len(accounts) > 1:
            raise InvalidRequestError(f"handle_key: must say which of {', '.join(BUSINESS_KEYS)} is meant")
        return max(accounts, default=0)


def _response(status: PaymentStatus, position: int = 0, *, pin_tries_left: int = 0) -> p.OwnAccountResponse:
    name = status.name.lower()
    return p.OwnAccountResponse(status=status, status_name=name, position=position, pin_tries_left=pin_tries_left)


def _disputed(status: PaymentStatus, reversal: p.Returnable | None = None) -> p.DisputeReversalResponse:
    return p.DisputeReversalResponse(status=status, status_name=status.name.lower(), reversal=reversal)
