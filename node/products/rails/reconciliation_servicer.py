"""The gRPC service through which staff reconcile with a partner's statement."""

from __future__ import annotations

import asyncio
import re
from datetime import timedelta
from typing import Any

from kibubu.rails.v1 import reconciliation_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2_grpc
from msgspec.structs import replace

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.tiers import DAY_S, NS
from node.products.rails import books, differences, routes, settling
from node.products.rails.differences import DAY, DIFFERENCE, DayAmounts, ReconciledDay
from node.products.rails.engine import BATCH_MAX
from node.products.rails.staff_servicer import day_ns, page_token, partner_account
from node.products.rails.states import DETAIL_LENGTH_MAX, PROVIDER_REFERENCE_LENGTH_MAX
from node.service.approvals.maker_checker import State
from node.service.approvals.proposals import Proposals
from node.service.product import NodeParts
from node.service.records.transaction import Transaction
from node.service.rpc.auth import person_of
from node.service.rpc.codec import check_count
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.storage.books.ledger_store import UnknownReferenceError

DAYS_MAX, DAYS_SHOWN, AMOUNT_MINOR_MAX = 366, 62, 10**15


class ReconciliationServicer(reconciliation_pb2_grpc.ReconciliationServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._guard, self._barrier, self._admission = parts.guard, parts.barrier, parts.admission
        self._view, self._store = parts.view, parts.view.store
        self._proposals = Proposals(self._store, parts.admission, parts.view.time_ns)

    async def ListPartnerEntries(
        self, request: pb.ListPartnerEntriesRequest, context: Any
    ) -> pb.ListPartnerEntriesResponse:
        async with self._guard.call("ListPartnerEntries", context):
            span, before = _span_ns(request.period), int(page_token(request.page_token, "[0-9]{1,19}") or 0)
            await self._barrier()
            account = partner_account(self._store, request.period.currency, request.period.partner)
            try:
                return await asyncio.to_thread(books.entries, self._view, account, before, span.start, span.stop)
            except UnknownReferenceError as error:
                raise InvalidRequestError("page_token: must be empty, or come from the previous page") from error

    async def RecordStatement(self, request: pb.RecordStatementRequest, context: Any) -> pb.RecordStatementResponse:
        async with self._guard.call("RecordStatement", context, leader_only=True):
            check_count("mismatches", len(request.mismatches) or 1, BATCH_MAX)
            _check_text("source", request.source, DETAIL_LENGTH_MAX)
            period, span, now_ns = request.period, _span_ns(request.period), self._view.time_ns()
            await self._barrier()
            account = partner_account(self._store, period.currency, period.partner)
            if self._store.rules < ATOMIC_GROUPS:
                raise InvalidRequestError("period: some node still runs an older release; upgrade all nodes first")
            if span[-1] > max(now_ns, self._store.last_timestamp_ns):
                raise InvalidRequestError("last_day: must not be after today")
            if not 0 < request.read_time_ns <= self._store.last_timestamp_ns + 1:
                raise InvalidRequestError("read_time_ns: must come from ListPartnerEntries")
            days = [str(clock_of(period.currency).date_of(one)) for one in span]
            transaction = Transaction(self._store, now_ns, person_of(context.auth_context()))
            for mismatch in request.mismatches:
                _record(transaction, account, days, request, mismatch)
            for day in days if request.source else ():
                reconciled = ReconciledDay(read_time_ns=request.read_time_ns, source=request.source)
                transaction.put(DAY, f"{account}/{day}", reconciled)
            if not await transaction.commit(self._admission):
                raise NotAppliedError("somebody else changed these differences at the same time; nothing was applied")
            return pb.RecordStatementResponse()

    async def ListDifferences(self, request: pb.ListDifferencesRequest, context: Any) -> pb.ListDifferencesResponse:
        async with self._guard.call("ListDifferences", context, leader_only=True):
            _check_currency(request.currency)
            page_token(request.page_token, settling.DIFFERENCE_ID.pattern)
            await self._barrier()
            prefix = f"{partner_account(self._store, request.currency, request.partner)}-" if request.partner else ""
            return await asyncio.to_thread(self._differences, request, prefix)

    def _differences(self, request: pb.ListDifferencesRequest, prefix: str) -> pb.ListDifferencesResponse:
        page = DIFFERENCE.page(self._store, max(request.page_token, prefix), BATCH_MAX, f"{prefix}z")
        response = pb.ListDifferencesResponse(next_page_token=page[-1].key if len(page) == BATCH_MAX else "")
        for key, stored in ((one.key, one.value) for one in page):
            if books.currency_of(self._view, differences.account_of(key)) != request.currency:
                continue
            is_recent = any("" < request.closed_since_day <= one.day for one in stored.days)
            if is_recent or stored.open_minor:
                shown = books.item_of(self._view, key, stored).shown
                if request.closed_since_day or shown.open_minor:
                    response.differences.append(shown)
        return response

    async def ProposeSettlement(
        self, request: pb.ProposeSettlementRequest, context: Any
    ) -> pb.ProposeSettlementResponse:
        async with self._guard.call("ProposeSettlement", context, leader_only=True):
            maker = person_of(context.auth_context())
            await self._barrier()
            effects = settling.settling(self._view, request, maker)
            proposal = await self._proposals.propose(settling.SETTLEMENT, maker, effects.commands, effects.transfers)
            if proposal.state is State.REJECTED:
                raise InvalidRequestError(f"reason: the same proposal, {proposal.request_id}, was rejected")
            return pb.ProposeSettlementResponse(proposal_id=proposal.request_id)

    async def ListReconciledDays(
        self, request: pb.ListReconciledDaysRequest, context: Any
    ) -> pb.ListReconciledDaysResponse:
        async with self._guard.call("ListReconciledDays", context, leader_only=True):
            await self._barrier()
            response, now_ns = pb.ListReconciledDaysResponse(), self._view.time_ns()
            in_use = [one.letters for one in self._store.currencies]
            for currency in [_check_currency(request.currency)] if request.currency else in_use:
                if (plan := routes.routes_of(self._view).in_force(currency, now_ns)) is not None:
                    response.partners.extend(self._days(name, currency, now_ns) for name in plan.partners)
            return response

    def _days(self, partner: str, currency: str, now_ns: int) -> pb.PartnerDays:
        account, clock = routes.partner_account(self._store, currency, partner), clock_of(currency)
        lost = sorted(set(differences.lost_days(self._store, currency, account)))
        found = pb.PartnerDays(partner=partner, currency=currency, lost_days=lost)
        after_key = f"{account}/{clock.date_of(now_ns) - timedelta(DAYS_SHOWN)}"
        for one in DAY.page(self._store, after_key, DAYS_SHOWN, f"{account}/z"):
            day = one.key.partition("/")[2]
            found.days.add(
                day=day, source=one.value.source, author=one.author, time_ns=one.timestamp_ns,
                is_partial=str(clock.date_of(one.timestamp_ns)) <= day,
            )  # fmt: skip
        return found


def _span_ns(period: pb.Period) -> range:
    """Return the midnights at which the period's days begin."""
    start_ns, _ = day_ns(period.first_day, period.currency, "first_day")
    span = range(start_ns, day_ns(period.last_day, period.currency, "last_day")[1], DAY_S * NS)
    if not 0 < len(span) <= DAYS_MAX:
        raise InvalidRequestError(f"last_day: the period must have 1 to {DAYS_MAX} days")
    return span


def _check_currency(letters: str) -> str:
    if letters not in CURRENCIES:
        raise InvalidRequestError("currency: must be a known currency code")
    return letters


def _check_text(field: str, text: str, length_max: int) -> None:
    if len(text) > length_max or not text.isprintable():
        raise InvalidRequestError(f"{field}: must have at most {length_max} printable characters")


def _joined(transaction: Transaction, reference_key: str, key: str) -> str:
    """Move what was recorded under only the partner's reference to the payment's record, and return that one's key."""
    earlier, own = (transaction.read_or_empty(DIFFERENCE, one) for one in (reference_key, key))
    if (earlier.days or earlier.settled) and key.endswith(earlier.payment_id):  # A partner may reuse a reference.
        transaction.put(DIFFERENCE, reference_key, replace(earlier, days=(), settled=()))
        transaction.put(
            DIFFERENCE, key, replace(own, days=own.days + earlier.days, settled=own.settled + earlier.settled)
        )
    return key


def _record(
    transaction: Transaction, account: int, days: list[str], request: pb.RecordStatementRequest, new: pb.Mismatch
) -> None:
    _check_text("reference", new.reference, PROVIDER_REFERENCE_LENGTH_MAX)
    if not re.fullmatch("([0-9a-f]{32})?", new.payment_id):
        raise InvalidRequestError("payment_id: must be empty, or have 32 hexadecimal digits")
    if not new.reference and (new.is_incoming or not new.payment_id):
        raise InvalidRequestError("reference: is required, except for an outgoing payment with a payment_id")
    if len({one.day for one in new.days}.intersection(days)) != len(new.days):
        raise InvalidRequestError("days: must be days of the period, each of them once")
    if any(max(abs(one.ours_minor), abs(one.theirs_minor)) > AMOUNT_MINOR_MAX for one in new.days):
        raise InvalidRequestError(f"days: an amount must be at most {AMOUNT_MINOR_MAX}")
    key = differences.key_of_reference(account, new.reference, is_incoming=new.is_incoming)
    if new.payment_id and not new.is_incoming:
        key = _joined(transaction, key, differences.key_of_payment(account, int(new.payment_id, 16)))
    old, currency = transaction.read_or_empty(DIFFERENCE, key), request.period.currency
    amounts = [one for one in old.days if one.day not in days] + [
        DayAmounts(one.day, one.ours_minor, one.theirs_minor, min(request.read_time_ns, day_ns(one.day, currency)[1]))
        for one in new.days
    ]
    if len(amounts) > DAYS_MAX:
        raise InvalidRequestError(f"reference: {new.reference} must not differ on more than {DAYS_MAX} days")
    merged = replace(
        old, is_incoming=new.is_incoming, payment_id=old.payment_id or new.payment_id, days=tuple(sorted(amounts)),
        reference=old.reference or new.reference, party=normalised(new.party[:40], currency) or old.party,
    )  # fmt: skip
    transaction.put_if_changed(DIFFERENCE, key, merged)
