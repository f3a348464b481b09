"""The gRPC services through which staff review payments and bank accounts, and reconcile a partner's statement."""

from __future__ import annotations

import asyncio
import heapq
import re
from datetime import UTC, date, datetime, timedelta
from typing import Any

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import rails_pb2_grpc, reconciliation_pb2, reconciliation_pb2_grpc
from msgspec.structs import replace

from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from node.ledger.records import reference_of
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.tiers import DAY_S, NS
from node.payments.receipts import parse_receipt
from node.products.rails import terms
from node.products.rails.jobs import monitoring
from node.products.rails.jobs.engine import BATCH_MAX, OutgoingEngine
from node.products.rails.records import destinations, outgoing
from node.products.rails.records.incoming import index_start
from node.products.rails.records.outgoing import DETAIL_LENGTH_MAX, PROGRESS, PROVIDER_REFERENCE_LENGTH_MAX, Outgoing
from node.products.rails.rules import books, incoming_review, review, settling
from node.products.rails.rules.books import DAY, DIFFERENCE, DayAmounts, ReconciledDay
from node.service.approvals.maker_checker import State
from node.service.payments.stored import StoredPayments
from node.service.product import NodeParts, ProductServicer
from node.service.records.record_type import long_read
from node.service.records.transaction import Transaction
from node.service.rpc.auth import person_of
from node.service.rpc.codec import check_count, id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import leader_only
from node.storage.books.ledger_store import LedgerStore, UnknownReferenceError

_TIME_NS_MAX = (1 << 64) - 1
DAYS_MAX, DAYS_SHOWN, AMOUNT_MINOR_MAX = 366, 62, 10**15


def _page_token(token: str, form: str) -> str:
    if token and not re.fullmatch(form, token, re.ASCII):
        raise InvalidRequestError("page_token: must be empty, or come from the previous page")
    return token


def _partner_account(store: LedgerStore, currency: str, partner: str) -> int:
    if not (account := terms.partner_account(store, currency, partner)):
        raise InvalidRequestError("partner: has no account in this currency")
    return account


def _day_ns(text: str, currency: str, field: str = "day") -> tuple[int, int]:
    """Return the start and the end of a day in the currency's country."""
    try:
        day = date.fromisoformat(text)
    except ValueError:
        day = date.min
    if not 2000 <= day.year < 2200:
        raise InvalidRequestError(f"{field}: must be a date in the form YYYY-MM-DD")
    return clock_of(currency).start_ns(day), clock_of(currency).end_ns(day)


class RailsServicer(ProductServicer, rails_pb2_grpc.RailsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._engine = parts.shared(OutgoingEngine)

    @leader_only
    async def ListOutgoingPayments(
        self, request: pb.ListOutgoingPaymentsRequest, context: Any
    ) -> pb.ListOutgoingPaymentsResponse:
        await self._barrier()
        await self._engine.catch_up()
        schedule = self._engine.schedule
        entries = (schedule.in_review if request.only_review else schedule.entries).values()
        pending = [one.standing for one in entries if one.standing.is_pending]
        pending = [one for one in pending if request.partner in ("", one.payment.partner)]
        after = int(_page_token(request.page_token, "[0-9a-f]{16}") or "0", 16)
        later = [one for one in pending if one.payment.reference > after]
        oldest = heapq.nsmallest(BATCH_MAX, later, key=lambda one: one.payment.reference)
        return pb.ListOutgoingPaymentsResponse(
            payments=[review.described(self._view, one) for one in oldest],
            total=len(pending),
            next_page_token=f"{oldest[-1].payment.reference:016x}" if len(later) > BATCH_MAX else "",
        )

    @leader_only
    async def GetOutgoingPayment(
        self, request: pb.GetOutgoingPaymentRequest, context: Any
    ) -> pb.GetOutgoingPaymentResponse:
        await self._barrier()
        if request.receipt:
            payment = self._find("receipt", await self._id_of_receipt(request.receipt.strip().upper()))
        else:
            payment = self._find("payment_id", id_from_bytes(request.payment_id, "payment_id"))
        standing = outgoing.standing_of(self._store, payment)
        return pb.GetOutgoingPaymentResponse(
            payment=review.described(self._view, standing), changes=review.changes_of(self._store, standing)
        )

    @leader_only
    async def ProposeResolution(
        self, request: pb.ProposeResolutionRequest, context: Any
    ) -> pb.ProposeResolutionResponse:
        await self._barrier()
        ids = dict.fromkeys([request.payment_id, *request.more_payment_ids])
        check_count("payments", len(ids), BATCH_MAX)
        payments = [self._find("payment_id", id_from_bytes(one, "payment_id")) for one in ids]
        maker = person_of(context.auth_context())
        commands = review.resolving(self._view, payments, request, maker)
        proposal = await self._proposals.propose(review.RESOLUTION, maker, commands)
        return pb.ProposeResolutionResponse(proposal_id=proposal.request_id)

    @leader_only
    async def CancelOutgoingPayment(
        self, request: pb.CancelOutgoingPaymentRequest, context: Any
    ) -> pb.CancelOutgoingPaymentResponse:
        await self._barrier()
        payment = self._find("payment_id", id_from_bytes(request.payment_id, "payment_id"))
        await self._engine.cancel(payment, person_of(context.auth_context()), review.checked_reason(request.reason))
        return pb.CancelOutgoingPaymentResponse()

    async def ListPartners(self, request: pb.ListPartnersRequest, context: Any) -> pb.ListPartnersResponse:
        await self._barrier()
        plan = self._engine.routes.in_force(request.currency, self._view.time_ns())
        partners = [monitoring.described_balance(self._store, plan, name) for name in plan.partners] if plan else []
        return pb.ListPartnersResponse(partners=partners)

    @leader_only
    async def GetPartnerReport(self, request: pb.GetPartnerReportRequest, context: Any) -> pb.GetPartnerReportResponse:
        start_ns, end_ns = _day_ns(request.day, request.currency)
        token = _page_token(request.page_token, "[0-9]{8}/[0-9a-f]{16}")
        await self._barrier()
        account = _partner_account(self._store, request.currency, request.partner)
        after_key = f"{account}/{token}" if token else self._key_before(account, start_ns)
        return await long_read(self._store, self._report_page, account, after_key, self._key_before(account, end_ns))

    def _report_page(self, account: int, after_key: str, last_key: str) -> pb.GetPartnerReportResponse:
        page = PROGRESS.page(self._store, after_key, BATCH_MAX, last_key)
        payments = (self._find("page_token", int(one.value.payment_id, 16)) for one in page)
        return pb.GetPartnerReportResponse(
            payments=[review.described(self._view, outgoing.standing_of(self._store, one)) for one in payments],
            next_page_token=page[-1].key.partition("/")[2] if len(page) == BATCH_MAX else "",
            prepaid_minor=terms.prepaid_minor(self._store, account),
        )

    @leader_only
    async def ListIncomingPayments(
        self, request: pb.ListIncomingPaymentsRequest, context: Any
    ) -> pb.ListIncomingPaymentsResponse:
        _check_currency(request.currency)
        start_ns, end_ns = _day_ns(request.day, request.currency) if request.day else (0, _TIME_NS_MAX)
        token = _page_token(request.page_token, "[0-9a-f]{32}")
        await self._barrier()
        if request.only_review:
            return await asyncio.to_thread(incoming_review.listed_reviews, self._view, request.currency, token)
        owner = _partner_account(self._store, request.currency, request.partner) if request.day else request.currency
        after_key = f"{owner}/{token}" if token else index_start(owner, start_ns)
        end_key = index_start(owner, end_ns)
        return await asyncio.to_thread(incoming_review.listed_payments, self._view, owner, after_key, end_key)

    @leader_only
    async def ProposeAllocation(
        self, request: pb.ProposeAllocationRequest, context: Any
    ) -> pb.ProposeAllocationResponse:
        maker = person_of(context.auth_context())
        await self._barrier()
        command, transfer = incoming_review.allocating(self._view, request, maker)
        proposal = await self._proposals.propose(incoming_review.ALLOCATION, maker, [command], transfer)
        return pb.ProposeAllocationResponse(proposal_id=proposal.request_id)

    @leader_only
    async def ProposeIncomingResolution(
        self, request: pb.ProposeIncomingResolutionRequest, context: Any
    ) -> pb.ProposeIncomingResolutionResponse:
        maker = person_of(context.auth_context())
        await self._barrier()
        commands, transfers = incoming_review.resolving(self._view, request, maker)
        proposal = await self._proposals.propose(incoming_review.RESOLUTION, maker, commands, transfers)
        return pb.ProposeIncomingResolutionResponse(proposal_id=proposal.request_id)

    @leader_only
    async def ProposeBankAccount(
        self, request: pb.ProposeBankAccountRequest, context: Any
    ) -> pb.ProposeBankAccountResponse:
        await self._barrier()
        maker = person_of(context.auth_context())
        command = destinations.registering_bank_account(self._view, request, maker)
        proposal = await self._proposals.propose(destinations.BANK_ACCOUNT_REGISTRATION, maker, [command])
        return pb.ProposeBankAccountResponse(proposal_id=proposal.request_id)

    def _key_before(self, account: int, time_ns: int) -> str:
        """Return a key that follows those of the partner's earlier payments, and precedes those of all later ones."""
        first = reference_of(self._store.position_at(time_ns), 0)
        return f"{outgoing.day_prefix(account, datetime.fromtimestamp(time_ns // 10**9, UTC))}{first - 1:016x}"

    async def _id_of_receipt(self, receipt: str) -> int:
        if (parsed := parse_receipt(receipt)) is None:
            return 0
        found = await asyncio.to_thread(StoredPayments(self._view).lookup_receipt, parsed, receipt)
        return int.from_bytes(found.payment.payment_id, "big")

    def _find(self, field: str, payment_id: int) -> Outgoing:
        if (payment := outgoing.find_outgoing(self._view, payment_id)) is None:
            raise InvalidRequestError(f"{field}: names no outgoing payment")
        return payment


class ReconciliationServicer(ProductServicer, reconciliation_pb2_grpc.ReconciliationServiceServicer):
    async def ListPartnerEntries(
        self, request: reconciliation_pb2.ListPartnerEntriesRequest, context: Any
    ) -> reconciliation_pb2.ListPartnerEntriesResponse:
        span, before = _span_ns(request.period), int(_page_token(request.page_token, "[0-9]{1,19}") or 0)
        await self._barrier()
        account = _partner_account(self._store, request.period.currency, request.period.partner)
        try:
            return await asyncio.to_thread(books.entries, self._view, account, before, span.start, span.stop)
        except UnknownReferenceError as error:
            raise InvalidRequestError("page_token: must be empty, or come from the previous page") from error

    @leader_only
    async def RecordStatement(
        self, request: reconciliation_pb2.RecordStatementRequest, context: Any
    ) -> reconciliation_pb2.RecordStatementResponse:
        check_count("mismatches", len(request.mismatches) or 1, BATCH_MAX)
        _check_text("source", request.source, DETAIL_LENGTH_MAX)
        period, span, now_ns = request.period, _span_ns(request.period), self._view.time_ns()
        await self._barrier()
        account = _partner_account(self._store, period.currency, period.partner)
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
        return reconciliation_pb2.RecordStatementResponse()

    @leader_only
    async def ListDifferences(
        self, request: reconciliation_pb2.ListDifferencesRequest, context: Any
    ) -> reconciliation_pb2.ListDifferencesResponse:
        _check_currency(request.currency)
        _page_token(request.page_token, settling.DIFFERENCE_ID.pattern)
        await self._barrier()
        prefix = f"{_partner_account(self._store, request.currency, request.partner)}-" if request.partner else ""
        return await asyncio.to_thread(self._differences, request, prefix)

    def _differences(
        self, request: reconciliation_pb2.ListDifferencesRequest, prefix: str
    ) -> reconciliation_pb2.ListDifferencesResponse:
        page = DIFFERENCE.page(self._store, max(request.page_token, prefix), BATCH_MAX, f"{prefix}z")
        token = page[-1].key if len(page) == BATCH_MAX else ""
        response = reconciliation_pb2.ListDifferencesResponse(next_page_token=token)
        for key, stored in ((one.key, one.value) for one in page):
            if books.currency_of(self._view, books.account_of(key)) != request.currency:
                continue
            is_recent = any("" < request.closed_since_day <= one.day for one in stored.days)
            if is_recent or stored.open_minor:
                shown = books.item_of(self._view, key, stored).shown
                if request.closed_since_day or shown.open_minor:
                    response.differences.append(shown)
        return response

    @leader_only
    async def ProposeSettlement(
        self, request: reconciliation_pb2.ProposeSettlementRequest, context: Any
    ) -> reconciliation_pb2.ProposeSettlementResponse:
        maker = person_of(context.auth_context())
        await self._barrier()
        effects = settling.settling(self._view, request, maker)
        proposal = await self._proposals.propose(settling.SETTLEMENT, maker, effects.commands, effects.transfers)
        if proposal.state is State.REJECTED:
            raise InvalidRequestError(f"reason: the same proposal, {proposal.request_id}, was rejected")
        return reconciliation_pb2.ProposeSettlementResponse(proposal_id=proposal.request_id)

    @leader_only
    async def ListReconciledDays(
        self, request: reconciliation_pb2.ListReconciledDaysRequest, context: Any
    ) -> reconciliation_pb2.ListReconciledDaysResponse:
        await self._barrier()
        response, now_ns = reconciliation_pb2.ListReconciledDaysResponse(), self._view.time_ns()
        in_use = [one.letters for one in self._store.currencies]
        for currency in [_check_currency(request.currency)] if request.currency else in_use:
            if (plan := terms.routes_of(self._view).in_force(currency, now_ns)) is not None:
                response.partners.extend(self._days(name, currency, now_ns) for name in plan.partners)
        return response

    def _days(self, partner: str, currency: str, now_ns: int) -> reconciliation_pb2.PartnerDays:
        account, clock = terms.partner_account(self._store, currency, partner), clock_of(currency)
        lost = sorted(set(books.lost_days(self._store, currency, account)))
        found = reconciliation_pb2.PartnerDays(partner=partner, currency=currency, lost_days=lost)
        after_key = f"{account}/{clock.date_of(now_ns) - timedelta(DAYS_SHOWN)}"
        for one in DAY.page(self._store, after_key, DAYS_SHOWN, f"{account}/z"):
            day = one.key.partition("/")[2]
            found.days.add(
                day=day, source=one.value.source, author=one.author, time_ns=one.timestamp_ns,
                is_partial=str(clock.date_of(one.timestamp_ns)) <= day,
            )  # fmt: skip
        return found


def _span_ns(period: reconciliation_pb2.Period) -> range:
    """Return the midnights at which the period's days begin."""
    start_ns, _ = _day_ns(period.first_day, period.currency, "first_day")
    span = range(start_ns, _day_ns(period.last_day, period.currency, "last_day")[1], DAY_S * NS)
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
        joined = replace(own, days=own.days + earlier.days, settled=own.settled + earlier.settled)
        transaction.put(DIFFERENCE, key, joined)
    return key


def _record(
    transaction: Transaction,
    account: int,
    days: list[str],
    request: reconciliation_pb2.RecordStatementRequest,
    new: reconciliation_pb2.Mismatch,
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
    key = books.key_of_reference(account, new.reference, is_incoming=new.is_incoming)
    if new.payment_id and not new.is_incoming:
        key = _joined(transaction, key, books.key_of_payment(account, int(new.payment_id, 16)))
    old, currency = transaction.read_or_empty(DIFFERENCE, key), request.period.currency
    amounts = [one for one in old.days if one.day not in days] + [
        DayAmounts(one.day, one.ours_minor, one.theirs_minor, min(request.read_time_ns, _day_ns(one.day, currency)[1]))
        for one in new.days
    ]
    if len(amounts) > DAYS_MAX:
        raise InvalidRequestError(f"reference: {new.reference} must not differ on more than {DAYS_MAX} days")
    merged = replace(
        old, is_incoming=new.is_incoming, payment_id=old.payment_id or new.payment_id, days=tuple(sorted(amounts)),
        reference=old.reference or new.reference, party=normalised(new.party[:40], currency) or old.party,
    )  # fmt: skip
    transaction.put_if_changed(DIFFERENCE, key, merged)
