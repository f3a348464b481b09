"""Takes a report: identifies the reporter, applies the limits, and logs all effects in one entry."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger.columns import Column
from node.ledger.features import HOUR_NS
from node.ledger.records import TRANSFER
from node.ledger.ruleset import ATOMIC_GROUPS
from node.payments.plan import derived_id
from node.products.fraud_reports import cases, holds, payouts, proofs, reading, tracing
from node.products.fraud_reports.proofs import answer
from node.protection import DAY_NS, Reach, may_lack_pin, reach
from node.protection_settings import Protection
from node.service.accounts import blocks
from node.service.accounts.closings import is_closed
from node.service.accounts.suspense import suspense_account
from node.service.approvals.staff_rules import HOLDERS, kind_of
from node.service.payments import waits
from node.service.payments.fraud_reports import REPORT, REPORTER, FraudReport
from node.service.payments.order import OK
from node.service.payments.view import LedgerView
from node.service.product import NodeParts
from node.service.records.transaction import Transaction
from node.service.rpc.customer_statuses import CustomerStatus
from node.service.rpc.errors import InvalidRequestError, UnknownOutcomeError

ATTEMPTS_MAX = 6  # The ledger refuses an attempt if a payment takes the money first.
PHONE_LENGTH_MAX = 20
_PIN, _ID_NUMBER, _STAFF = "pin", "id_number", "staff"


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
            return answer(CustomerStatus.REPORTS_NOT_OFFERED)
        if draft.proof == _PIN:
            is_filed = _filed(draft, cases.made_by(store, account)) is not None
            checked = await proofs.check_pin(self._parts, request, account, draft.caller, is_filed=is_filed)
            if checked.status:
                return checked
        async with self._writing:
            if draft.proof == _ID_NUMBER:
                earlier, phone = (
                    cases.made_by(store, account),
                    draft.caller or normalised(request.msisdn, request.currency),
                )
                may_count = _filed(draft, earlier) is not None or _reach(view, settings, draft, earlier).secures
                may_count = may_count and not is_closed(store, account)
                checked = await proofs.check_id_number(self._parts, request, account, phone, may_count=may_count)
                if checked.status:
                    return checked
            for handle, name in (holds.ACCOUNT, "Fraud holds"), (payouts.FUND, "Fraud reimbursements"):
                await suspense_account(store, self._parts.admission, ledger, handle, name)
            for attempts_left in reversed(range(ATTEMPTS_MAX)):
                transaction = Transaction(store, view.time_ns(), staff or "customer")
                position = store.applied_position
                status, report = await asyncio.to_thread(
                    self._prepare, transaction, request, settings, draft, may_hold=attempts_left > 0
                )
                is_duplicate = not status and not transaction.savepoint()
                if is_duplicate or await self._commit(transaction, report):
                    if report.has_blocked and not status and not is_duplicate:
                        report = await self._with_late_payments(request, settings, report, position)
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
        named = tracing.disputed_in(view, draft.account, request, since_ns)
        if draft.is_by_analyst and not (request.payment_id and named and waits.ends_ns(self._store, named[0], now_ns)):
            raise InvalidRequestError("payment_id: an analyst can report only a payment whose money is waiting")
        # The victim of a scam must learn of a mistyped payee, even if the wallet is blocked now.
        needs_payment = not draft.has_blocked or (draft.kind == pb.FRAUD_KIND_SCAM and draft.proof == _PIN)
        if not (payments := cases.unreported(named, earlier)) and needs_payment:
            return CustomerStatus.NOTHING_TO_REPORT, draft
        keys, disputed_minor = (*map(tracing.key_of, payments),), sum(map(tracing.amount_of, payments))
        report = replace(draft, time_ns=now_ns, payments=keys, disputed_minor=disputed_minor)
        report = cases.cancel_waiting(view, transaction, report)
        if draft.proof != _STAFF and len(_counted(view, draft, earlier)) >= settings.reports_max:
            return CustomerStatus.TOO_MANY_REPORTS, report
        allowed = _reach(view, settings, draft, earlier)
        report = replace(report, is_limited=not allowed.steps)
        return OK, cases.open_case(view, transaction, report, allowed.hold_ns if allowed.steps and may_hold else 0)

    async def _commit(self, transaction: Transaction, report: FraudReport) -> bool:
        """Log the block and the transaction in one entry. The block applies even if the transaction is refused."""
        block, writes, transfers = [], transaction.commands(), transaction.transfers
        number = derived_id(report.account, f"fraud report {report.request_ids[0]}").to_bytes(16)
        if report.has_blocked and self._store.remembered(number) is None:
            command = raft_pb2.Command(
                request_id=number, block_account=raft_pb2.BlockAccount(account_number=report.account)
            )
            block = [command, blocks.mark_of(self._store, report.account)]
        if not block and not writes:
            return True
        groups = [*[(1, 0)] * len(block), (len(writes), len(transfers) // TRANSFER.itemsize)]
        applied = await self._parts.admission.submit(commands=block + writes, transfers=transfers, groups=groups)
        return not any(one.status for one in applied.commands[len(block) :])

    async def _with_late_payments(
        self, request: pb.ReportFraudRequest, settings: Protection, report: FraudReport, read_position: int
    ) -> FraudReport:
        """Add the payments that were applied after the report had read the wallet, but before its block."""
        view, hold_ns = self._view, settings.report_hold_h * HOUR_NS
        named = await asyncio.to_thread(tracing.disputed_in, view, report.account, request, report.time_ns - HOUR_NS)
        late = cases.unreported([one for one in named if one.position > read_position], [report])
        for _ in range(ATTEMPTS_MAX if late else 0):
            transaction = Transaction(self._store, view.time_ns(), "customer")
            extended = await asyncio.to_thread(cases.extend, view, transaction, report.number, late, hold_ns)
            if await transaction.commit(self._parts.admission):
                return extended
        return report

    def _response(
        self, status: int, draft: FraudReport, report: FraudReport, *, is_duplicate: bool
    ) -> pb.ReportFraudResponse:
        response = answer(status)
        response.number, response.duplicate, response.is_blocked = report.number, is_duplicate, report.has_blocked
        if draft.proof == _STAFF or (draft.proof == _PIN and not draft.caller):
            shown = reading.described(self._view, report)
            response.disputed_minor, response.cancelled_minor = shown.disputed_minor, shown.cancelled_minor
            response.held_minor, response.hold_end_ns = shown.held_minor, shown.hold_end_ns
        return response
