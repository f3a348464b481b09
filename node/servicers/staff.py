"""Implements StaffService: moving float, paying interest, resending SMS, and anchoring the console's audit log."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any

import numpy as np
from kibubu.ledger.v1 import ledger_pb2
from kibubu.staff.v1 import staff_pb2 as pb
from kibubu.staff.v1 import staff_pb2_grpc
from msgspec.structs import replace

from kibubu_client.bank_references import narrative_of, normalise
from kibubu_client.currencies import BY_NUMBER, CURRENCIES, Currency
from node.ledger.columns import AccountKind, Column
from node.ledger.records import BATCH_TRANSFERS_MAX, OutcomeFlag, Records
from node.ledger.statuses import CommandStatus, Status, TransferCode
from node.outputs import audit_servicer
from node.outputs.feed.events import FeedReader
from node.outputs.feed.single_events import TEXT_COPY
from node.products.treasury import terms
from node.products.treasury.public import LINES, BankReferences, FloatLine, day_in, line_of
from node.service.accounts.sub_accounts import owner_of
from node.service.approvals import staff_rules
from node.service.approvals.maker_checker_rules import FLOAT, Allowances, MakerCheckerRules, Use
from node.service.approvals.proposals import Proposals
from node.service.approvals.summaries import FLOAT_WARNINGS
from node.service.limits import INTEREST_ATTEMPTS_MAX, TEXT_COPIES_MAX
from node.service.rpc.admission import Admission
from node.service.rpc.auth import AuthContext, person_of, role_of
from node.service.rpc.codec import id_from_bytes, pack_transfers, status_name
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.transfers.pipeline import TransferPipeline
from node.storage.books.ledger_store import LedgerStore

_REFERENCE_CHARACTERS_MAX = 140
_RIVALS_MAX = 20  # named in one proposal
_WARNINGS = {
    pb.DOUBT_CHEQUE: "This is a cheque. Check that it has cleared.",
    pb.DOUBT_REVERSAL: "This line may be reversed, or may reverse another.",
    pb.DOUBT_POSSIBLE_DUPLICATE: "Other float may be for the same bank line.",
    pb.DOUBT_NO_BANK_REFERENCE: "The bank gave this line no reference.",
}
_WITHOUT_FLOAT = (0, AccountKind.CUSTOMER, AccountKind.ISSUANCE, AccountKind.SUSPENSE)


class StaffServicer(Servicer, staff_pb2_grpc.StaffServiceServicer):
    def __init__(
        self, store: LedgerStore, admission: Admission, barrier: ReadBarrier, guard: Guard, pipeline: TransferPipeline,
        feed: FeedReader, time_ns: Callable[[], int],
    ) -> None:  # fmt: skip
        self._store, self._admission, self._barrier, self._guard = store, admission, barrier, guard
        self._pipeline, self._feed, self._time_ns = pipeline, feed, time_ns
        self._approval_rules = MakerCheckerRules(store)
        self._proposals = Proposals(store, admission, time_ns)
        self._allowances = Allowances(store, admission, time_ns)
        self._references = BankReferences(store, admission, time_ns)

    @leader_only
    async def MoveFloat(self, request: pb.MoveFloatRequest, context: Any) -> pb.MoveFloatResponse:
        await self._barrier()
        transfer, shown = self._float_transfer(request), context.auth_context()
        packed = pack_transfers([transfer])
        transfer_id = int.from_bytes(transfer.id, "big")
        if request.reference and self._store.lookup_transfer(transfer_id) is None:
            line = self._line_of(request, transfer.ledger)
            other = await self._references.claim(
                transfer.ledger, request.reference, transfer_id, is_deposit=request.amount_minor > 0
            )
            if other is not None:
                earlier = LINES.read(self._store, other.transfer_id)
                return pb.MoveFloatResponse(
                    status_name=other.status_name, proposal_id=other.proposal_id,
                    is_of_another_line=earlier is not None and not line.repeats(earlier),
                )  # fmt: skip
            await self._record_doubts(request, transfer_id, line)
        proposal_id, status = "", Status.OK
        if FLOAT_WARNINGS.version(self._store, transfer_id) or not await self._may_move_alone(transfer, packed, shown):
            proposal_id, status = await self._proposals.propose_transfers(person_of(shown), packed)
        if status is Status.OK:
            status = Status(int((await self._pipeline.create(packed))["status"][0]))
        return pb.MoveFloatResponse(status_name=status_name(status), proposal_id=proposal_id)

    def _line_of(self, request: pb.MoveFloatRequest, ledger: int) -> FloatLine:
        given, now_ns = request.bank_line, self._time_ns()
        is_in_future = day_in("value_day", given.value_day) > BY_NUMBER[ledger].clock.day_number(now_ns)
        if is_in_future and request.amount_minor > 0:
            raise InvalidRequestError(f"bank_line.value_day: the deposit cannot become float before {given.value_day}")
        line = line_of(given, ledger, request.amount_minor, request.reference, now_ns)
        return replace(line, account=request.account_number)

    async def _record_doubts(self, request: pb.MoveFloatRequest, transfer_id: int, line: FloatLine) -> None:
        """Enter the line in the register, and store any reason why a second person must check it."""
        rivals = await self._references.rivals(transfer_id, line)
        uses = Counter(normalise(one.reference) for one in rivals.values())  # A reference explains only one of them.
        others = {key for key in map(normalise, request.other_references) if uses[key] == 1}
        named = [str(one) for one in rivals.values() if normalise(one.reference) not in others]
        doubts = {request.bank_line.doubt, pb.DOUBT_POSSIBLE_DUPLICATE if named else pb.DOUBT_UNSPECIFIED}
        warnings = [("Warning", text) for doubt, text in _WARNINGS.items() if doubt in doubts]
        if named:
            warnings.append(("Similar float", ", ".join(named[:_RIVALS_MAX]) + ", ..." * (len(named) > _RIVALS_MAX)))
        if warnings and FLOAT_WARNINGS.read(self._store, transfer_id) != warnings:
            await self._admission.submit(commands=[FLOAT_WARNINGS.put(transfer_id, warnings)])

    async def _may_move_alone(self, transfer: ledger_pb2.Transfer, packed: bytes, shown: AuthContext) -> bool:
        """Return whether the caller's allowance covers the transfer, and use the allowance if it does.

        A retry of a proposal never uses the next day's allowance, or the checker could reject money that has moved.
        """
        is_known = self._store.lookup_transfer(int.from_bytes(transfer.id, "big")) is not None
        proposal_id, _ = self._proposals.proposing(person_of(shown), transfers=packed)
        if is_known or self._proposals.find(proposal_id) or self._approval_rules.of_transfers(packed) is not None:
            return False
        use = Use(FLOAT, transfer.ledger, transfer.amount_minor, packed)
        return await self._allowances.take(person_of(shown), role_of(shown), use)

    def _float_transfer(self, request: pb.MoveFloatRequest) -> ledger_pb2.Transfer:
        number = request.account_number
        if not id_from_bytes(request.transfer_id, "transfer_id"):
            raise InvalidRequestError("transfer_id: must not be zero")
        if not request.reference.isprintable():  # A line break could forge a line in the approver's summary.
            raise InvalidRequestError("reference: must contain only printable characters")
        if len(request.reference) > _REFERENCE_CHARACTERS_MAX:
            raise InvalidRequestError(f"reference: must be at most {_REFERENCE_CHARACTERS_MAX} characters")
        if staff_rules.kind_of(self._store, number) in _WITHOUT_FLOAT or owner_of(self._store, number):
            raise InvalidRequestError("account_number: must be the account of an agent, a business or the operator")
        if not 0 < abs(request.amount_minor) < 1 << 63:
            raise InvalidRequestError("amount_minor: must not be zero")
        currency = BY_NUMBER.get(int(self._store.columns[number, Column.LEDGER]))
        if currency is None:
            raise InvalidRequestError("account_number: the account's ledger is not a known currency")
        debit, credit = (self._issuance(currency), number)[:: 1 if request.amount_minor > 0 else -1]
        return ledger_pb2.Transfer(
            id=request.transfer_id, debit_account=debit, credit_account=credit, amount_minor=abs(request.amount_minor),
            ledger=currency.number, code=TransferCode.ISSUE, narrative=narrative_of(request.reference),
        )  # fmt: skip

    def _issuance(self, currency: Currency) -> int:
        number = self._store.account_by_handle(currency.number, "system", f"{currency.letters}/issuance")
        if not number:
            raise InvalidRequestError(f"there is no account system:{currency.letters}/issuance")
        return number

    @leader_only
    async def PayInterest(self, request: pb.PayInterestRequest, context: Any) -> pb.PayInterestResponse:
        await self._barrier()
        agreed, shares = self._agreed(request)
        issuance, response = self._issuance(CURRENCIES[request.key.partition("/")[0]]), pb.PayInterestResponse()
        for attempt in range(INTEREST_ATTEMPTS_MAX):
            transfers = terms.transfers_of(request.key, agreed, shares, issuance, attempt)
            replies = await self._pipeline.create(transfers.tobytes())
            statuses = replies["status"]
            response.paid_minor += int(shares["amount_minor"][statuses == Status.OK].sum())
            # Use the next attempt's ID only once this one is known to have failed permanently.
            again = (statuses != Status.OK) & (replies["flags"] & OutcomeFlag.DUPLICATE != 0)
            again &= attempt + 1 < INTEREST_ATTEMPTS_MAX
            for at in np.flatnonzero((statuses != Status.OK) & ~again).tolist():
                response.refused[int(shares["account"][at])] = status_name(int(statuses[at]))
            if not len(shares := shares[again]):
                break
        return response

    def _agreed(self, request: pb.PayInterestRequest) -> tuple[terms.Interest, Records]:
        document = self._store.document(terms.INTEREST_KIND, request.key)
        if document is None:
            raise InvalidRequestError("key: no approved interest document has this key")
        agreed = terms.interest_from(document.body)
        if (other := terms.paying_key(self._store, request.key, agreed)) != request.key:
            raise InvalidRequestError(f"key: {other} already pays interest for some of these days")
        count, rest = divmod(len(request.shares), terms.SHARE.itemsize)
        if rest or not 0 < count <= BATCH_TRANSFERS_MAX:
            raise InvalidRequestError(f"shares: must be 1 to {BATCH_TRANSFERS_MAX} whole records")
        shares = np.frombuffer(request.shares, terms.SHARE)
        amounts_minor, accounts = shares["amount_minor"].tolist(), shares["account"]
        if min(amounts_minor) <= 0 or (terms.digest_of(request.shares), sum(amounts_minor)) not in agreed.pages:
            raise InvalidRequestError("shares: do not match any page of the approved interest document")
        is_known = accounts.max() <= self._store.accounts_total and (accounts[1:] > accounts[:-1]).all()
        columns = self._store.columns
        if not is_known or not np.isin(columns[accounts.astype(int), Column.KIND], staff_rules.HOLDERS).all():
            raise InvalidRequestError(
                "shares: must be for customers, agents and businesses, in ascending order of account number"
            )
        return agreed, shares

    @leader_only
    async def AnchorAuditLog(self, request: pb.AnchorAuditLogRequest, context: Any) -> pb.AnchorAuditLogResponse:
        command = audit_servicer.anchor_command(request)
        await self._barrier()
        if self._store.remembered(command.request_id) is None:
            await self._admission.submit(commands=[command])
        return pb.AnchorAuditLogResponse()

    async def ListAuditLogAnchors(
        self, request: pb.ListAuditLogAnchorsRequest, context: Any
    ) -> pb.ListAuditLogAnchorsResponse:
        await self._barrier()
        return audit_servicer.anchors_page(self._store, request.page_token)

    @leader_only
    async def TextAgain(self, request: pb.TextAgainRequest, context: Any) -> pb.TextAgainResponse:
        id_from_bytes(request.request_id, "request_id")
        if request.party not in ("payer", "payee"):
            raise InvalidRequestError("party: must be payer or payee")
        await self._barrier()
        key = f"{request.position}.{request.offset}.{request.party}"
        if (first := self._store.remembered(request.request_id)) is not None:
            positions = [one.position for one in TEXT_COPY.versions(self._store, key)]
            if first.outcome.status != CommandStatus.OK or first.outcome.position not in positions:
                raise InvalidRequestError("request_id: belongs to a refused or different request; use a new ID")
            return pb.TextAgainResponse()
        event = await asyncio.to_thread(self._feed.payment_at, request.position, request.offset)
        if event is None or event.payment.outcome.duplicate:  # A duplicate's event caused no SMS.
            raise InvalidRequestError("position: there is no payment event at this position and offset")
        copies = TEXT_COPY.version(self._store, key)
        if copies >= TEXT_COPIES_MAX:
            raise InvalidRequestError(f"position: an SMS can be resent at most {TEXT_COPIES_MAX} times")
        author = person_of(context.auth_context())
        command = TEXT_COPY.put(key, b"", request_id=request.request_id, author=author, replaces_version=copies)
        (outcome,) = (await self._admission.submit(commands=[command])).commands
        if outcome.status not in (CommandStatus.OK, CommandStatus.EXISTS):
            raise InvalidRequestError("position: somebody else has just resent this SMS, so no further copy was sent")
        return pb.TextAgainResponse()
