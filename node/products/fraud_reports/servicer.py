"""Implements FraudReportsService, which takes customers' reports and lets staff read and decide them.

Histories are read in threads, so that payments do not wait for them.
"""

from __future__ import annotations

import asyncio
import hmac
from collections.abc import Sequence
from typing import Any

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.fraud_reports.v1 import fraud_reports_pb2_grpc
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import clock_of_ledger
from kibubu_client.phones import normalised
from node.ledger.columns import Column
from node.ledger.features import HOUR_NS
from node.ledger.records import TRANSFER
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.payments.kinds import OF_OWN_ACCOUNT
from node.payments.plan import derived_id
from node.products.fraud_reports import jobs
from node.products.fraud_reports.rules import cases, holds, payouts
from node.products.fraud_reports.rules.holds import HOLDS_MAX
from node.protection import DAY_NS, Reach, may_lack_pin, reach
from node.protection_settings import Protection
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.identity import read_id_number
from node.service.accounts.status import block_mark, is_closed
from node.service.accounts.suspense import suspense_account
from node.service.approvals.staff_rules import HOLDERS, kind_of
from node.service.limits import ID_TRIES_MAX, PERMIT_S
from node.service.payments import pin_orders, waits
from node.service.payments.fraud_reports import REPORT, REPORTER, FraudReport
from node.service.payments.order import OK, Signing
from node.service.payments.view import LedgerView
from node.service.product import NodeParts, ProductServicer, pin_attempt
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import CustomerStatus, customer_status_name, id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError, UnknownOutcomeError
from node.service.rpc.guard import leader_only
from node.service.rpc.roles import ANALYST, CARE
from node.service.settings.key_ring import keyed_hash

ATTEMPTS_MAX = 6  # The ledger refuses an attempt if a payment takes the money first.
PHONE_LENGTH_MAX = 20
_PIN, _ID_NUMBER, _STAFF = "pin", "id_number", "staff"
COMMENT_BYTES_MAX = 500


class WrongIdNumbers(JsonRecord, frozen=True):
    day: int = 0
    attempts: tuple[str, ...] = ()  # keyed hashes, by which a retry is recognised


# By account, and by a keyed hash of the calling phone.
ID_TRIES = RecordType("fraud-report-tries", TEXT_KEY, versioned_json(WrongIdNumbers), is_finished=always)


def report_response(status: int, tries_left: int = 0) -> pb.ReportFraudResponse:
    return pb.ReportFraudResponse(status=status, status_name=customer_status_name(status), tries_left=tries_left)


async def check_pin(
    parts: NodeParts, request: pb.ReportFraudRequest, account: int, other_phone: str, *, is_filed: bool
) -> pb.ReportFraudResponse:
    """Check the PIN like a payment's. Another phone's wrong PINs count against that phone, as when it blocks.

    Victims often block first, so another phone's PIN is compared even then. A right one does not end the block.
    """
    view, purpose = parts.view, b"report %b %b" % (request.request_id, other_phone.encode())
    if not account:
        return report_response(PaymentStatus.PAYER_NOT_FOUND)
    order = pin_attempt(view, view.store.columns.item(account, Column.LEDGER), account, request.pin, purpose)
    order = replace(order, terms=OF_OWN_ACCOUNT)
    if other_phone:
        order = pin_orders.from_other_phone(view, replace(order, signing=Signing(ignores_block=True)), other_phone)
    outcome = await parts.pipeline.decide(order, request.pin)
    if other_phone and outcome.status == PaymentStatus.PIN_WRONG:
        if warnings := pin_orders.warnings_to_owner(view, order):
            await parts.admission.submit(commands=warnings)
        return report_response(outcome.status, pin_orders.callers_tries_left(view, order.ledger, other_phone))
    if not outcome.status and not is_filed and view.time_ns() > outcome.timestamp_ns + PERMIT_S * NS:
        return report_response(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)  # The PIN may have changed since.
    return report_response(outcome.status, outcome.pin_tries_left if outcome.status == PaymentStatus.PIN_WRONG else 0)


async def check_id_number(
    parts: NodeParts, request: pb.ReportFraudRequest, account: int, phone: str, *, may_count: bool
) -> pb.ReportFraudResponse:
    """Check an ID number. Each calling phone and each wallet has a few attempts a day.

    Many people know a customer's ID number. It therefore counts only while a thief may have taken the PIN away, and
    only once in 30 days. Every refusal of it looks the same, so a caller learns nothing about the wallet or the number.
    """
    view, transaction = parts.view, Transaction(parts.view.store, parts.view.time_ns(), "customer")
    if not (typed := read_id_number(request.id_number)):
        return report_response(CustomerStatus.ID_NUMBER_MALFORMED)
    day = clock_of_ledger(view.tariffs.ledger_of(request.currency)).day_number(transaction.now_ns)
    keys = keyed_hash(view.pin_key, b"reporting phone", phone.encode()).hex(), str(account)
    attempt = keyed_hash(view.pin_key, request.request_id, f"{account} {typed}".encode()).hex()
    records = [transaction.read_or_empty(ID_TRIES, key) for key in keys]
    of_phone, of_wallet = (
        [one for one in record.attempts if record.day == day and one != attempt] for record in records
    )
    if len(of_phone) >= ID_TRIES_MAX:
        return report_response(CustomerStatus.ID_TRIES_USED_UP)
    customer = CUSTOMER.read(view.store, account) if may_count and len(of_wallet) < ID_TRIES_MAX else None
    if customer is not None:
        if hmac.compare_digest(customer.identity.id_number, typed):
            return report_response(OK)
        transaction.put_if_changed(ID_TRIES, keys[1], WrongIdNumbers(day, (*of_wallet, attempt)))
    transaction.put_if_changed(ID_TRIES, keys[0], WrongIdNumbers(day, (*of_phone, attempt)))
    if not await transaction.commit(parts.admission):
        raise NotAppliedError("the ledger refused the attempt; try again")
    return report_response(CustomerStatus.ID_NUMBER_WRONG, ID_TRIES_MAX - len(of_phone) - 1)


def settings_of(view: LedgerView, ledger: int) -> Protection | None:
    """Return the currency's settings if it takes reports."""
    settings = view.protection(ledger, view.time_ns()) if ledger and view.store.rules >= ATOMIC_GROUPS else None
    return settings if settings is not None and settings.report_hold_h else None


def _draft(view: LedgerView, request: pb.ReportFraudRequest, staff: str) -> FraudReport:
    """Validate a request, and return its report without payments. The account is 0 if the phone has none."""
    selector = request.WhichOneof("disputed")
    key = cases.request_key_of(request.request_id, request.kind, selector, selector and getattr(request, selector))
    if request.kind not in (pb.FRAUD_KIND_TAKEOVER, pb.FRAUD_KIND_SCAM):
        raise InvalidRequestError("kind: must be takeover or scam")
    is_takeover = request.kind == pb.FRAUD_KIND_TAKEOVER
    draft = FraudReport(request_ids=(key,), kind=request.kind, has_blocked=is_takeover)
    if staff:
        if kind_of(view.store, account := request.account_number) not in HOLDERS or is_closed(view.store, account):
            raise InvalidRequestError("account_number: must be the open account of a customer, an agent or a business")
        return replace(draft, account=account, proof=_STAFF, caller=staff)
    if request.account_number:
        raise InvalidRequestError("account_number: only staff may report without the PIN or the ID number")
    if request.pin and request.id_number:
        raise InvalidRequestError("id_number: must be empty if a PIN is given")
    if selector == "since_s" and not is_takeover:
        raise InvalidRequestError("since_s: a report of a scam must name the payment or the payee")
    if len(request.from_msisdn) > PHONE_LENGTH_MAX or not request.from_msisdn.isprintable():
        raise InvalidRequestError("from_msisdn: must be a phone number")
    own, caller = (normalised(one, request.currency) or one for one in (request.msisdn, request.from_msisdn))
    caller = "" if caller == own else caller
    return replace(
        draft, account=view.parties.customer(request.currency, request.msisdn), caller=caller,
        proof=_ID_NUMBER if request.id_number else _PIN,
        has_blocked=bool(is_takeover or caller or request.id_number),  # A guessed secret must be of no further use.
    )  # fmt: skip


def _reach(view: LedgerView, settings: Protection, draft: FraudReport, earlier: Sequence[FraudReport]) -> Reach:
    rejected = (one for one in earlier if one.state == pb.REPORT_STATE_REJECTED and not one.is_by_analyst)
    now_ns, recent, row = view.time_ns(), _counted(view, draft, earlier), view.store.columns[draft.account]
    is_barred = any(now_ns < one.decide_time_ns + settings.report_bar_days * DAY_NS for one in rejected)
    return reach(
        settings, knows_pin=draft.proof == _PIN, knows_id=draft.proof != _PIN, age_ns=0, earlier_reports=len(recent),
        is_by_care=draft.proof == _STAFF,
        lacks_pin=may_lack_pin(settings, row, now_ns) and all(one.proof != _ID_NUMBER for one in recent),
        is_barred=is_barred and not draft.is_by_analyst,
    )  # fmt: skip


def _counted(view: LedgerView, draft: FraudReport, earlier: Sequence[FraudReport]) -> list[FraudReport]:
    """Return the reports that limit this one. A thief cannot use up those that block, and still go on paying."""
    recent = (one for one in earlier if view.time_ns() < one.time_ns + 30 * DAY_NS and not one.is_by_analyst)
    return [one for one in recent if one.has_blocked or not draft.has_blocked]


def _filed(draft: FraudReport, earlier: Sequence[FraudReport]) -> FraudReport | None:
    return next((one for one in earlier if cases.is_retry(draft.request_ids[0], one.request_ids[:1])), None)


class ReportFiling:
    def __init__(self, parts: NodeParts, writing: asyncio.Lock) -> None:
        self._parts, self._view, self._store, self._writing = parts, parts.view, parts.view.store, writing

    async def take(
        self, request: pb.ReportFraudRequest, staff: str, *, is_by_analyst: bool = False
    ) -> pb.ReportFraudResponse:
        """`staff` is the member of staff who has identified the reporter, if one has. Raises a ServiceError."""
        view, store = self._view, self._store
        draft = replace(_draft(view, request, staff), is_by_analyst=is_by_analyst)
        account = draft.account
        ledger = store.columns.item(account, Column.LEDGER) if staff else view.tariffs.ledger_of(request.currency)
        if (settings := settings_of(view, ledger)) is None:
            return report_response(CustomerStatus.REPORTS_NOT_OFFERED)
        if draft.proof == _PIN:
            is_filed = _filed(draft, cases.made_by(store, account)) is not None
            checked = await check_pin(self._parts, request, account, draft.caller, is_filed=is_filed)
            if checked.status:
                return checked
        async with self._writing:
            if draft.proof == _ID_NUMBER:
                earlier = cases.made_by(store, account)
                phone = draft.caller or normalised(request.msisdn, request.currency)
                may_count = _filed(draft, earlier) is not None or _reach(view, settings, draft, earlier).secures
                may_count = may_count and not is_closed(store, account)
                checked = await check_id_number(self._parts, request, account, phone, may_count=may_count)
                if checked.status:
                    return checked
            for handle, name in (holds.ACCOUNT, "Fraud holds"), (payouts.FUND, "Fraud reimbursements"):
                await suspense_account(store, self._parts.admission, ledger, handle, name)
            for attempts_left in reversed(range(ATTEMPTS_MAX)):
                transaction = Transaction(store, view.time_ns(), staff or "customer")
                draft = replace(draft, read_position=store.applied_position)
                status, report = await asyncio.to_thread(
                    self._prepare, transaction, request, settings, draft, may_hold=attempts_left > 0
                )
                is_duplicate = not status and not transaction.savepoint()
                if is_duplicate or await self._commit(transaction, report):
                    if report.has_blocked and not status:
                        report = await self._with_late_payments(request, report)
                    return self._response(status, draft, report, is_duplicate=is_duplicate)
        raise UnknownOutcomeError(
            "the ledger refused the report, but may have blocked the wallet; retry with the same ID"
        )

    def _prepare(
        self, transaction: Transaction, request: pb.ReportFraudRequest, settings: Protection, draft: FraudReport, *,
        may_hold: bool,
    ) -> tuple[int, FraudReport]:  # fmt: skip
        view, now_ns = self._view, transaction.now_ns
        # The transaction reads the list, so that it fails if an earlier call's report is still on its way.
        earlier = REPORT.read_each(self._store, transaction.read_or_empty(REPORTER, draft.account).numbers)
        if (filed := _filed(draft, earlier)) is not None:
            return OK, filed
        since_ns = 0 if draft.is_by_analyst else now_ns - settings.report_within_days * DAY_NS
        named = holds.disputed_in(view, draft.account, request, since_ns, now_ns)
        if draft.is_by_analyst and not (request.payment_id and named and waits.ends_ns(self._store, named[0], now_ns)):
            raise InvalidRequestError("payment_id: an analyst can report only a payment whose money is waiting")
        # The victim of a scam must learn of a mistyped payee, even if the wallet is blocked now.
        needs_payment = not draft.has_blocked or (draft.kind == pb.FRAUD_KIND_SCAM and draft.proof == _PIN)
        if not (payments := cases.unreported(named, earlier)) and needs_payment:
            return CustomerStatus.NOTHING_TO_REPORT, draft
        keys, disputed_minor = (*map(holds.key_of, payments),), sum(map(holds.amount_of, payments))
        report = replace(draft, time_ns=now_ns, payments=keys, disputed_minor=disputed_minor)
        report = cases.cancel_waiting(view, transaction, report)
        if draft.proof != _STAFF and len(_counted(view, draft, earlier)) >= settings.reports_max:
            return CustomerStatus.TOO_MANY_REPORTS, report
        allowed = _reach(view, settings, draft, earlier)
        report = replace(report, is_limited=not allowed.steps, hold_period_ns=allowed.hold_ns if allowed.steps else 0)
        return OK, cases.open_case(view, transaction, report, report.hold_period_ns if may_hold else 0)

    async def _commit(self, transaction: Transaction, report: FraudReport) -> bool:
        """Log the block and the transaction in one entry. The block applies even if the transaction is refused."""
        block, writes, transfers = [], transaction.commands(), transaction.transfers
        number = derived_id(report.account, f"fraud report {report.request_ids[0]}").to_bytes(16)
        if report.has_blocked and self._store.remembered(number) is None:
            action = raft_pb2.BlockAccount(account_number=report.account)
            block = [raft_pb2.Command(request_id=number, block_account=action), block_mark(self._store, report.account)]
        if not block and not writes:
            return True
        groups = [*[(1, 0)] * len(block), (len(writes), len(transfers) // TRANSFER.itemsize)]
        applied = await self._parts.admission.submit(commands=block + writes, transfers=transfers, groups=groups)
        return not any(one.status for one in applied.commands[len(block) :])

    async def _with_late_payments(self, request: pb.ReportFraudRequest, report: FraudReport) -> FraudReport:
        """Add the payments that were applied after the report had read the wallet, but before its block.

        A retry does this too, because the first call may have been interrupted after the block. A report that has
        been decided stays as it is.
        """
        view = self._view
        bounds = report.time_ns - HOUR_NS, report.time_ns, cases.filed_position(self._store, report)
        named = await asyncio.to_thread(holds.disputed_in, view, report.account, request, *bounds, report.payments)
        unseen = [one for one in named if one.position > report.read_position]
        for _ in range(ATTEMPTS_MAX if unseen else 0):
            transaction = Transaction(self._store, view.time_ns(), "customer")
            report = transaction.read_or_empty(REPORT, report.number)
            late = cases.unreported(unseen, [report, *cases.made_by(self._store, report.account)])
            if not late or report.state != pb.REPORT_STATE_OPEN:
                break
            extended = await asyncio.to_thread(cases.extend, view, transaction, report.number, late)
            if await transaction.commit(self._parts.admission):
                return extended
        return report

    def _response(
        self, status: int, draft: FraudReport, report: FraudReport, *, is_duplicate: bool
    ) -> pb.ReportFraudResponse:
        response = report_response(status)
        response.number, response.duplicate, response.is_blocked = report.number, is_duplicate, report.has_blocked
        if draft.proof == _STAFF or (draft.proof == _PIN and not draft.caller):
            shown = cases.described_report(self._view, report)
            response.disputed_minor, response.cancelled_minor = shown.disputed_minor, shown.cancelled_minor
            response.held_minor, response.hold_end_ns = shown.held_minor, shown.hold_end_ns
        return response


class FraudReportsServicer(ProductServicer, fraud_reports_pb2_grpc.FraudReportsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._writing = parts.shared(jobs.writing_lock)
        self._filing = ReportFiling(parts, self._writing)

    @leader_only
    async def ReportFraud(self, request: pb.ReportFraudRequest, context: Any) -> pb.ReportFraudResponse:
        await self._barrier()
        role = role_of(context.auth_context())
        is_staff = role in (CARE, ANALYST) or (role == "operator" and request.account_number)
        staff = person_of(context.auth_context()) if is_staff else ""
        return await self._filing.take(request, staff, is_by_analyst=role == ANALYST)

    async def ListFraudReports(self, request: pb.ListFraudReportsRequest, context: Any) -> pb.ListFraudReportsResponse:
        await self._barrier()
        return await asyncio.to_thread(cases.listed_reports, self._view, request)

    async def GetFraudReport(self, request: pb.GetFraudReportRequest, context: Any) -> pb.GetFraudReportResponse:
        await self._barrier()
        report = await self._in_full(request.number)
        return pb.GetFraudReportResponse(found=report is not None, report=report)

    @leader_only
    async def DecideFraudReport(
        self, request: pb.DecideFraudReportRequest, context: Any
    ) -> pb.DecideFraudReportResponse:
        async with self._writing:
            key = cases.request_key_of(request.request_id, request.state, *request.spared_accounts)
            if request.state not in (pb.REPORT_STATE_UPHELD, pb.REPORT_STATE_REJECTED):
                raise InvalidRequestError("state: must be upheld or rejected")
            if len(request.comment.encode()) > COMMENT_BYTES_MAX:
                raise InvalidRequestError(f"comment: must be at most {COMMENT_BYTES_MAX} bytes")
            if len(request.spared_accounts) > HOLDS_MAX:
                raise InvalidRequestError(f"spared_accounts: must be at most {HOLDS_MAX}")
            await self._barrier()
            analyst = person_of(context.auth_context())
            for _ in range(ATTEMPTS_MAX):
                transaction = Transaction(self._store, self._view.time_ns(), analyst)
                await asyncio.to_thread(cases.decide, self._view, transaction, request, key, analyst)
                if await transaction.commit(self._parts.admission):
                    return pb.DecideFraudReportResponse(report=await self._in_full(request.number))
            raise NotAppliedError("the recipients' balances keep changing; freeze their accounts, and try again")

    @leader_only
    async def ProposeFraudPayout(
        self, request: pb.ProposeFraudPayoutRequest, context: Any
    ) -> pb.ProposeFraudPayoutResponse:
        request_id, maker = id_from_bytes(request.request_id, "request_id"), person_of(context.auth_context())
        if request.amount_minor and not request.reimburses:
            raise InvalidRequestError("amount_minor: must be 0, because a return takes all that is held")
        await self._barrier()
        store, report = self._store, REPORT.read_or_empty(self._store, request.number)
        if (payout := payouts.PAYOUT.read(store, request_id)) is None:
            losses = await asyncio.to_thread(payouts.ReportLosses, store, report)
            payout = payouts.payout_of(store, report, losses, request.amount_minor, reimburses=request.reimburses)
        elif (payout.number, not payout.holders) != (request.number, request.reimburses):
            raise InvalidRequestError("request_id: was already used for another request")
        command = payouts.PAYOUT.put(request_id, payout, author=maker, replaces_version=0)
        proposal = await self._proposals.propose(payouts.POLICY, maker, [command])
        return pb.ProposeFraudPayoutResponse(proposal_id=proposal.request_id)

    async def _in_full(self, number: int) -> pb.FraudReport | None:
        report = REPORT.read(self._store, number)
        return await asyncio.to_thread(cases.full_report, self._view, report) if report is not None else None
