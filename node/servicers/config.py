"""Implements ConfigService, which stores and reads configuration documents, and lists and decides proposals."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import numpy as np
from kibubu.config.v1 import config_pb2 as pb
from kibubu.config.v1 import config_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE
from node.ledger.commands import content_of
from node.ledger.documents import AUTHOR_BYTES_MAX, BODY_BYTES_MAX, KEY_FORM
from node.ledger.history import Document
from node.ledger.records import TRANSFER
from node.ledger.statuses import CommandStatus, PaymentKind
from node.ledger.tiers import KIND as TIERS
from node.ledger.tiers import Tiers, parse_tiers
from node.payments.prices import NO_LIMIT, Table, Tax
from node.payments.tariff_changes import Changes
from node.payments.tariffs import KIND_NAMES, Tariff
from node.products.fraud_review.rules import lists
from node.products.treasury.public import BankReferences, check_interest_approval
from node.service import sources
from node.service.accounts.customer_records import check_unapplied_holds
from node.service.accounts.freezes import check_legal_freezes, legal_refusals
from node.service.approvals import staff_rules
from node.service.approvals.maker_checker import Decision, Policy, counted_approvals, find_approval, pending_approvals
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.approvals.proposals import BUILT_IN, Proposals
from node.service.fraud import rules
from node.service.limits import DOCUMENTS_PAGE_DEFAULT, DOCUMENTS_PAGE_MAX, QUOTED_AMOUNTS_MAX
from node.service.payments.named_taxes import add_taxes
from node.service.records.record_type import long_read
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import id_from_bytes, page_size
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.roles import STAFF
from node.service.rpc.write_lock import WriteLock
from node.service.settings.documents import KINDS, DocumentChanges
from node.service.settings.tariffs import TariffsInForce
from node.storage.books.ledger_store import LedgerStore

_UNUSUAL_LISTED = 5


class ConfigServicer(Servicer, config_pb2_grpc.ConfigServiceServicer):
    def __init__(
        self,
        store: LedgerStore,
        admission: Admission,
        barrier: ReadBarrier,
        guard: Guard,
        tariffs: TariffsInForce,
        time_ns: Callable[[], int] = sources.time_ns,
        fraud_rules: rules.FraudRules = rules.NO_LISTS,
        policies: Sequence[Policy] = (),
    ) -> None:
        """`fraud_rules` come from this node's configuration. `policies` are the approval policies of all products."""
        self._tariffs = tariffs
        self._changes = DocumentChanges(store, tariffs, time_ns, fraud_rules)
        self._fraud_rules = rules.rules_in_force(store, fraud_rules)
        self._time_ns = time_ns
        self._store = store
        self._admission = admission
        self._barrier = barrier
        self._guard = guard
        self._approval_rules = MakerCheckerRules(store)
        self._proposals = Proposals(store, admission, time_ns, policies)
        # Two approvals in one entry share request IDs, so both groups would fail.
        self._deciding = WriteLock(admission)
        self._bank_references = BankReferences(store, admission, time_ns)
        self._policies = [*BUILT_IN, *policies]
        if len({one.name for one in self._policies}) < len(self._policies):
            raise ValueError("policies: two approval policies have the same name")

    @leader_only
    async def PutDocument(self, request: pb.PutDocumentRequest, context: Any) -> pb.PutDocumentResponse:
        staff_rules.check_document(role := role_of(context.auth_context()), request.kind)
        await self._barrier()
        put = _checked(request, self._store.tiers, person_of(context.auth_context()) or request.author)
        command, proposal_id = self._as_first_requested(request, put), ""
        is_new, version = self._store.remembered(request.request_id) is None, self._version(put)
        differs = put.HasField("replaces_version") and put.replaces_version != version
        is_staffs_setting = role in STAFF and put.kind != staff_rules.LABEL
        response = pb.PutDocumentResponse(key=put.key, author=put.author)
        if (is_staffs_setting or self._approval_rules.of_document(put)) and is_new:
            if differs:
                # Refuse here. Another version may be in flight, after which the ledger would apply this one without
                # approval.
                status = CommandStatus.DOCUMENT_VERSION_DIFFERS
                response.status, response.status_name, response.version = status, status.name.lower(), version
                return response
            proposal_id, command = self._proposals.proposing(put.author, [command])
        if is_new and not differs:  # Otherwise the ledger changes nothing.
            # An approver sees both versions, so approval confirms any unusual change.
            self._check_changes(put, accept_unusual=request.accept_unusual or bool(proposal_id))
        (outcome,) = (await self._admission.submit(commands=[command])).commands
        response.status, response.status_name = outcome.status, CommandStatus(outcome.status).name.lower()
        response.version = outcome.account_number
        response.position, response.timestamp_ns = outcome.position, outcome.timestamp_ns
        response.in_force_from, response.superseded_by = self._changes.begins(put)
        if proposal_id:
            response.version = self._proposals.fill_result(proposal_id, response)
        return response

    async def PreviewDocument(self, request: pb.PreviewDocumentRequest, context: Any) -> pb.PreviewDocumentResponse:
        staff_rules.check_document(role_of(context.auth_context()), request.kind)
        await self._barrier()
        put = _checked_document(request, self._store.tiers)
        changes, (in_force_from, superseded_by) = self._changes_of(put), self._changes.begins(put)
        return pb.PreviewDocumentResponse(
            key=put.key,
            version=self._version(put),
            changes=changes.lines,
            unusual=changes.unusual,
            in_force_from=in_force_from,
            superseded_by=superseded_by,
        )

    def _version(self, put: raft_pb2.PutDocument) -> int:
        """Return the document's current version, or 0 if it does not exist."""
        before = self._store.document(put.kind, put.key)
        return before.version if before is not None else 0

    def _changes_of(self, put: raft_pb2.PutDocument) -> Changes:
        try:
            return self._changes.of(put)
        except ValueError as error:
            raise InvalidRequestError(str(error)) from error

    def _check_changes(self, put: raft_pb2.PutDocument, *, accept_unusual: bool) -> None:
        unusual = self._changes_of(put).unusual
        if unusual and not accept_unusual:
            more = f" and {len(unusual) - _UNUSUAL_LISTED} more" if len(unusual) > _UNUSUAL_LISTED else ""
            raise InvalidRequestError(
                f"{put.kind} {put.key} looks like a mistake: "
                f"{'; '.join(unusual[:_UNUSUAL_LISTED])}{more}. Nothing was changed; if this is intended, "
                "retry with accept_unusual (kibubu: --accept-unusual)"
            )

    def _as_first_requested(self, request: pb.PutDocumentRequest, put: raft_pb2.PutDocument) -> raft_pb2.Command:
        """Return the command for a request, in the form in which it was first logged if this is a retry.

        Release 0.1.0 stored the author that the request named, and a retry of such a request must still match.
        """
        command = raft_pb2.Command(request_id=request.request_id, put_document=put)
        first = self._store.remembered(request.request_id)
        if first is not None and first.content_hash != content_of(command.SerializeToString()):
            named = raft_pb2.Command(request_id=request.request_id, put_document=put)
            named.put_document.author = request.author
            return named if first.content_hash == content_of(named.SerializeToString()) else command
        return command

    async def ListProposals(self, request: pb.ListProposalsRequest, context: Any) -> pb.ListProposalsResponse:
        await self._barrier()
        return await asyncio.to_thread(self._proposals.listed, request)

    async def GetProposal(self, request: pb.GetProposalRequest, context: Any) -> pb.GetProposalResponse:
        await self._barrier()
        stored = self._proposals.find(request.proposal_id)
        if stored is None:
            return pb.GetProposalResponse()
        return pb.GetProposalResponse(found=True, proposal=self._proposals.described(stored))

    @leader_only
    async def DecideProposal(self, request: pb.DecideProposalRequest, context: Any) -> pb.DecideProposalResponse:
        async with self._deciding:
            await self._barrier()
            stored = self._proposals.find(request.proposal_id)
            if stored is None:
                raise InvalidRequestError("proposal_id: there is no such proposal")
            decision = Decision.of(context.auth_context(), approve=request.approve, digest=request.digest)
            decided = await self._proposals.decide(stored, decision, self._check_approval)
        return pb.DecideProposalResponse(proposal=decided)

    async def GetFraudLists(self, request: pb.GetFraudListsRequest, context: Any) -> pb.GetFraudListsResponse:
        await self._barrier()
        current = (one for one in self._fraud_rules().lists if self._time_ns() < one.until_ns)
        return pb.GetFraudListsResponse(entries=map(lists.entry_of, current))

    @leader_only
    async def ChangeFraudList(self, request: pb.ChangeFraudListRequest, context: Any) -> pb.ChangeFraudListResponse:
        id_from_bytes(request.request_id, "request_id")
        await self._barrier()
        if (first := self._store.remembered(request.request_id)) is not None:
            return _list_changed(first.outcome.status)
        before, now_ns, person = self._fraud_rules(), self._time_ns(), person_of(context.auth_context())
        body = lists.rules_with(self._store, before, request.entry, now_ns)
        document = pb.PutDocumentRequest(request_id=request.request_id, kind=rules.KIND, key=rules.KEY, body=body)
        put = _checked(document, self._store.tiers, person)
        put.replaces_version = self._version(put)
        command = raft_pb2.Command(request_id=request.request_id, put_document=put)
        is_weaker = lists.weakens(before, rules.rules_of(body), request.entry.msisdn, now_ns)
        if is_weaker or self._approval_rules.of_document(put):
            proposal = await self._proposals.propose(lists.FRAUD_LIST, person, [command])
            return pb.ChangeFraudListResponse(proposal_id=proposal.request_id)
        return _list_changed((await self._admission.submit(commands=[command])).commands[0].status)

    async def _check_approval(self, proposed: raft_pb2.Proposed) -> None:
        """Refuse float or interest that another proposal has paid meanwhile, and what a legal freeze forbids."""
        check_interest_approval(self._store, proposed)
        await self._bank_references.check_approval(proposed.transfers)
        unapplied = self._admission.unapplied_commands
        check_legal_freezes(self._store, proposed.commands, unapplied)
        # If an earlier command took the new handle, the account would still lose its old one.
        for handle in (one.add_handle.handle for one in proposed.commands if one.HasField("add_handle")):
            if any(handle in (one.add_handle.handle, *one.create_account.handles) for one in unapplied()):
                raise NotAppliedError(f"another request is assigning {handle.value}; nothing was applied")
        check_unapplied_holds(proposed.commands, unapplied)
        if any(legal_refusals(self._store, np.frombuffer(proposed.transfers, TRANSFER), unapplied)):
            raise InvalidRequestError("proposal_id: cannot be approved while one of its accounts is frozen")

    async def ListApprovals(self, request: pb.ListApprovalsRequest, context: Any) -> pb.ListApprovalsResponse:
        await self._barrier()
        answer = counted_approvals if request.count_only else pending_approvals
        return await asyncio.to_thread(answer, self._store, self._policies_of(context), self._time_ns())

    async def GetApproval(self, request: pb.GetApprovalRequest, context: Any) -> pb.GetApprovalResponse:
        await self._barrier()
        policies = self._policies_of(context)
        return await asyncio.to_thread(find_approval, self._store, policies, request.request_id, self._time_ns())

    def _policies_of(self, context: Any) -> list[Policy]:
        role = role_of(context.auth_context())
        return [one for one in self._policies if role not in STAFF or role in one.roles]

    async def GetDocument(self, request: pb.GetDocumentRequest, context: Any) -> pb.GetDocumentResponse:
        staff_rules.check_document(role_of(context.auth_context()), request.kind)
        if not request.stale_ok:
            await self._barrier()
        found = self._find(request.kind, request.key, request.version)
        if found is None:
            return pb.GetDocumentResponse()
        return pb.GetDocumentResponse(found=True, document=_message(found, with_body=True))

    def _find(self, kind: str, key: str, version: int) -> Document | None:
        if not version:
            return self._store.document(kind, key)
        versions = self._store.document_versions(kind, key, version + 1, 1)
        return versions[0] if versions and versions[0].version == version else None

    async def ListDocuments(self, request: pb.ListDocumentsRequest, context: Any) -> pb.ListDocumentsResponse:
        staff_rules.check_document(role_of(context.auth_context()), request.kind)
        size = page_size(request.page_size, DOCUMENTS_PAGE_DEFAULT, DOCUMENTS_PAGE_MAX)
        token = _checked_token(request)
        if not request.stale_ok:
            await self._barrier()
        if request.key:
            read = partial(self._store.document_versions, request.kind, request.key, int(token or 0), size)
        else:
            read = partial(self._store.documents, request.kind, token, size)
        page = await long_read(self._store, read)
        last = page[-1] if len(page) == size else None
        return pb.ListDocumentsResponse(
            documents=[_message(document, with_body=False) for document in page],
            next_page_token=(str(last.version) if request.key else last.key) if last is not None else "",
        )

    async def GetTariff(self, request: pb.GetTariffRequest, context: Any) -> pb.GetTariffResponse:
        await self._barrier()
        tariff = self._tariff(request.currency, request.time_ns)
        if tariff is None:
            return pb.GetTariffResponse()
        tables = [_fee_table(tariff, kind) for kind in tariff.tables]
        tables += [_table(table, KIND_NAMES[kind], is_commission=True) for kind, table in tariff.commissions.items()]
        return pb.GetTariffResponse(
            found=True,
            name=tariff.name,
            tariff_version=tariff.version,
            excise_percent=tariff.excise_percent,
            source=self._tariffs.source_of(tariff),
            tables=tables,
            taxes=[_tax(tax, tariff.currency) for tax in tariff.taxes],
        )

    async def QuoteTariff(self, request: pb.QuoteTariffRequest, context: Any) -> pb.QuoteTariffResponse:
        kind = next((kind for kind, name in KIND_NAMES.items() if name == request.kind), None)
        if kind is None:
            known = ", ".join(KIND_NAMES.values())
            raise InvalidRequestError(f"kind: must be one of {known}, not {request.kind[:40]!r}")
        if len(request.amounts_minor) > QUOTED_AMOUNTS_MAX:
            raise InvalidRequestError(f"amounts_minor: must be at most {QUOTED_AMOUNTS_MAX} amounts")
        await self._barrier()
        tariff = self._tariff(request.currency, request.time_ns)
        fee, *others = (
            tariff.fee(kind, one) if tariff else None for one in (request.amount_minor, *request.amounts_minor)
        )
        fees_minor = [one.fee_minor if one else -1 for one in others]
        response = pb.QuoteTariffResponse(tariff_version=tariff.version if tariff else 0, payer_fees_minor=fees_minor)
        if fee is not None:
            response.found, response.commission_minor = True, fee.commission_minor
            response.payer_fee_minor, response.payer_excise_minor = fee.fee_minor, fee.excise_minor
            response.payee_fee_minor, response.payee_excise_minor = fee.payee_fee_minor, fee.payee_excise_minor
            add_taxes(response, fee)
        return response

    def _tariff(self, currency: str, time_ns: int) -> Tariff | None:
        if currency not in CURRENCIES:
            raise InvalidRequestError(f"currency: must be {CURRENCY_RULE}, not {currency[:40]!r}")
        if time_ns < 0:
            raise InvalidRequestError("time_ns: must be a time after 1970, or 0 for now")
        return self._tariffs.in_force(CURRENCIES[currency].number, time_ns or self._time_ns())


def _list_changed(status: int) -> pb.ChangeFraudListResponse:
    if status not in (CommandStatus.OK, CommandStatus.EXISTS):
        raise InvalidRequestError("entry: somebody else changed the fraud rules at the same time; retry with a new ID")
    return pb.ChangeFraudListResponse()


def _table(table: Table, kind: str = "", *, is_commission: bool = False) -> pb.TariffTable:
    shown = pb.TariffTable(
        kind=kind, is_commission=is_commission, minimum_minor=table.minimum_minor, stop_s=table.stop_s,
        rounding=table.prices[0].rounding.name.lower(), round_to_minor=table.prices[0].round_to_minor,
        customer_percent=table.customer_percent,
    )  # fmt: skip
    for upto_minor, fee_minor, one in zip(table.uppers_minor, table.fees_minor, table.prices, strict=True):
        price = pb.TariffPrice(
            fixed_minor=one.fixed_minor, rate_ppm=one.rate_ppm, minimum_minor=one.minimum_minor,
            cap_minor=one.cap_minor if one.cap_minor < NO_LIMIT else None,
        )  # fmt: skip
        shown.bands.add(upto_minor=upto_minor, payer_fee_minor=fee_minor * is_commission, price=price)
    return shown


def _fee_table(tariff: Tariff, kind: PaymentKind) -> pb.TariffTable:
    """An older client reads only each band's fees, so these are the most that a party can be charged."""
    shown = _table(tariff.tables[kind], KIND_NAMES[kind])
    for band, above_minor in zip(shown.bands, tariff.tables[kind].borders_minor, strict=False):
        band.payer_fee_minor, band.payee_fee_minor = tariff.fees_max_minor(kind, above_minor, band.upto_minor)
    return shown


def _tax(tax: Tax, currency: str) -> pb.TariffTax:
    return pb.TariffTax(
        name=tax.name, account=f"{currency}/{tax.account}", is_on_amount=tax.is_on_amount, is_included=tax.is_included,
        kinds=[KIND_NAMES[kind] for kind in tax.kinds], table=_table(tax.table),
    )  # fmt: skip


def _checked(request: pb.PutDocumentRequest, tiers: Tiers, author: str) -> raft_pb2.PutDocument:
    """Validate a document by the rules of its kind, and return its command. Raise InvalidRequestError if invalid.

    `author` is the name in the caller's certificate.
    """
    id_from_bytes(request.request_id, "request_id")
    if not 0 < len(author.encode()) <= AUTHOR_BYTES_MAX:
        raise InvalidRequestError(
            f"author: must be 1 to {AUTHOR_BYTES_MAX} bytes, because every document records who is responsible for it"
        )
    put = _checked_document(request, tiers)
    put.author = author
    if request.HasField("replaces_version"):
        put.replaces_version = request.replaces_version
    return put


def _checked_document(request: pb.PutDocumentRequest | pb.PreviewDocumentRequest, tiers: Tiers) -> raft_pb2.PutDocument:
    if len(request.body) > BODY_BYTES_MAX:
        raise InvalidRequestError(f"body: must be at most {BODY_BYTES_MAX} bytes, not {len(request.body)}")
    rule = KINDS.get(request.kind)
    if rule is None:
        raise InvalidRequestError(f"kind: must be one of {', '.join(sorted(KINDS))}, not {request.kind[:40]!r}")
    try:
        key = rule(request.key, request.body)
        if request.kind == TIERS:
            parse_tiers(request.body, tiers)
    except ValueError as error:
        raise InvalidRequestError(str(error)) from error
    if not KEY_FORM.fullmatch(key):
        raise InvalidRequestError(f"key: must be 1 to 64 letters, digits and _.:/-, not {key[:70]!r}")
    return raft_pb2.PutDocument(kind=request.kind, key=key, body=request.body)


def _checked_token(request: pb.ListDocumentsRequest) -> str:
    token = request.page_token
    is_version = token.isascii() and token.isdecimal() and 0 < len(token) <= 10
    if token and not (is_version if request.key else KEY_FORM.fullmatch(token)):
        raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
    return token


def _message(document: Document, *, with_body: bool) -> pb.Document:
    return pb.Document(
        kind=document.kind,
        key=document.key,
        version=document.version,
        body=document.body if with_body else b"",
        author=document.author,
        position=document.position,
        timestamp_ns=document.timestamp_ns,
        body_bytes=len(document.body),
    )
