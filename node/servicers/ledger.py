"""Implements LedgerService: accounts, raw transfers, look-ups and statements, for operators and staff."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar

import numpy as np
from kibubu.ledger.v1 import ledger_pb2 as pb
from kibubu.ledger.v1 import ledger_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES
from kibubu_client.operator import current_operator
from kibubu_client.phones import normalised
from node.ledger.columns import HANDLE_KEYS, AccountFlag, AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.records import OFFSET_BITS, REPLY, TRANSFER, Records
from node.ledger.statuses import CommandStatus, Status
from node.ledger.usage import SIM_SHIFT
from node.service import sources
from node.service.accounts import freezes
from node.service.accounts.customer_settings import default_tier
from node.service.accounts.status import block_marks_for, closing_records
from node.service.accounts.sub_accounts import owner_of
from node.service.approvals import staff_rules
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.approvals.proposals import Proposals
from node.service.limits import (
    ARCHIVED_ENTRIES_MAX,
    COMMANDS_IN_CALL_MAX,
    LOOKUPS_IN_CALL_MAX,
    STATEMENT_PAGE_DEFAULT,
    STATEMENT_PAGE_MAX,
    TRANSFERS_IN_CALL_MAX,
)
from node.service.payments.holdings import other_wallets
from node.service.payments.manual_debits import ManualReceipts
from node.service.payments.usage import usage_of
from node.service.rpc.admission import Admission, Applied
from node.service.rpc.audit import MANUAL_CODE, current_actor
from node.service.rpc.auth import person_of, role_of
from node.service.rpc.codec import (
    check_count,
    id_from_bytes,
    pack_transfers,
    page_size,
    result_messages,
    stored_message,
)
from node.service.rpc.errors import InvalidRequestError, UnknownOutcomeError
from node.service.rpc.guard import Guard, Servicer, leader_only
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.report_threads import IsOver, ReportThreads
from node.service.rpc.roles import STAFF
from node.service.rpc.write_lock import WriteLock
from node.service.settings.key_ring import KeyRing, KeySource
from node.service.statements.customer_statements import customer_page, style_in_force
from node.service.statements.periods import balance_at, statement_page
from node.service.statements.trial_balance import first_page, next_page, parse_parts
from node.service.transfers.accounts import changing, creating, for_older_nodes, pin_setting
from node.service.transfers.checks import ends_reservations
from node.service.transfers.pipeline import TransferPipeline
from node.storage.books.ledger_store import LedgerStore, UnknownReferenceError

_Page = TypeVar("_Page")
_BAD_TOKEN = "page_token: must be the next_page_token of an earlier response"


class LedgerServicer(Servicer, ledger_pb2_grpc.LedgerServiceServicer):
    def __init__(
        self,
        store: LedgerStore,
        admission: Admission,
        barrier: ReadBarrier,
        guard: Guard,
        pin_key: KeySource | bytes,
        pipeline: TransferPipeline,
        time_ns: Callable[[], int] = sources.time_ns,
        reports: ReportThreads | None = None,
    ) -> None:
        self._time_ns = time_ns
        self._store = store
        self._admission = admission
        self._barrier = barrier
        self._guard = guard
        self._key_ring = KeyRing(store, pin_key)
        self._pipeline = pipeline
        self._approval_rules = MakerCheckerRules(store)
        self._proposals = Proposals(store, admission, time_ns)
        self._freezing = WriteLock(admission)
        self._statement_style = style_in_force(store)
        self._reports = reports or ReportThreads(guard.queue_full)

    @leader_only
    async def CreateTransfersPacked(
        self, request: pb.CreateTransfersPackedRequest, context: Any
    ) -> pb.CreateTransfersPackedResponse:
        packed = request.transfers
        if len(packed) % TRANSFER.itemsize:
            raise InvalidRequestError(
                f"transfers: {len(packed)} bytes is not a whole number of {TRANSFER.itemsize}-byte records"
            )
        check_count("transfers", len(packed) // TRANSFER.itemsize, TRANSFERS_IN_CALL_MAX)
        if not packed:
            return pb.CreateTransfersPackedResponse()
        replies, proposal_id = await self._create(packed, context)
        return pb.CreateTransfersPackedResponse(replies=replies.tobytes(), proposal_id=proposal_id)

    @leader_only
    async def CreateTransfers(self, request: pb.CreateTransfersRequest, context: Any) -> pb.CreateTransfersResponse:
        check_count("transfers", len(request.transfers), TRANSFERS_IN_CALL_MAX)
        if not request.transfers:
            return pb.CreateTransfersResponse()
        replies, proposal_id = await self._create(pack_transfers(request.transfers), context)
        response = pb.CreateTransfersResponse(results=result_messages(replies), proposal_id=proposal_id)
        if MANUAL_CODE in (codes := [transfer.code for transfer in request.transfers]):
            receipts = ManualReceipts(self._store)
            for code, result in zip(codes, response.results, strict=True):
                response.receipts.append("" if result.status else receipts.at(code, result.position, result.offset))
        return response

    async def _create(self, packed: bytes, context: Any) -> tuple[Records, str]:
        """Create the transfers. Return their replies, and the proposal's ID if some of them need a second approver."""
        waiting = self._approval_rules.of_transfers(packed)
        if waiting is not None:  # A refusal must not rest on outdated rules or proposals.
            await self._barrier()
            waiting = self._approval_rules.of_transfers(packed)
        if waiting is None:
            return await self._pipeline.create(packed), ""
        transfers = np.frombuffer(packed, TRANSFER)
        proposed = transfers[waiting].tobytes()
        if ends_reservations(transfers[waiting]):
            raise InvalidRequestError(
                "transfers: a transfer that needs a second approver must not be linked to a post or void"
            )
        proposal_id, status = await self._proposals.propose_transfers(person_of(context.auth_context()), proposed)
        if status is Status.OK:
            return await self._pipeline.create(packed), proposal_id
        replies = np.zeros(len(transfers), REPLY)
        replies["status"] = status
        if not waiting.all():
            replies[~waiting] = await self._pipeline.create(transfers[~waiting].tobytes())
        return replies, proposal_id

    @leader_only
    async def CreateAccounts(self, request: pb.CreateAccountsRequest, context: Any) -> pb.CreateAccountsResponse:
        check_count("accounts", len(request.accounts), COMMANDS_IN_CALL_MAX)
        commands = [creating(account, f"accounts[{i}]") for i, account in enumerate(request.accounts)]
        if not commands:
            return pb.CreateAccountsResponse()
        await self._barrier()
        if role_of(context.auth_context()) in STAFF:
            return await self._propose_accounts(request, commands, person_of(context.auth_context()))
        for i, account in enumerate(request.accounts):
            if account.kind == AccountKind.CUSTOMER and not (account.tier or account.without_limits):
                commands[i].create_account.tier = default_tier(self._store, account.ledger, account.request_id)
            if self._approval_rules.of_new_account(account) and self._store.remembered(account.request_id) is None:
                raise InvalidRequestError(
                    f"accounts[{i}]: an overdraft needs a second approver; open the account without "
                    "one, then change its flags or limit"
                )
        applied = await self._admission.submit(commands=commands)
        await self._set_pins(request.accounts, applied)
        return pb.CreateAccountsResponse(results=_command_results(applied))

    async def _propose_accounts(
        self, request: pb.CreateAccountsRequest, commands: list[raft_pb2.Command], maker: str
    ) -> pb.CreateAccountsResponse:
        for account in request.accounts:
            staff_rules.check_new_account(self._store, account)
        proposed = [self._proposals.proposing(maker, [command]) for command in commands]
        results = _command_results(await self._admission.submit(commands=[command for _, command in proposed]))
        for (proposal_id, _), result in zip(proposed, results, strict=True):
            result.account_number = self._proposals.fill_result(proposal_id, result)
        return pb.CreateAccountsResponse(results=results)

    @leader_only
    async def UpdateAccounts(self, request: pb.UpdateAccountsRequest, context: Any) -> pb.UpdateAccountsResponse:
        check_count("updates", len(request.updates), COMMANDS_IN_CALL_MAX)
        if not any(map(freezes.depends_on_freeze, request.updates)):
            await self._barrier()
            return await self._update(request, context)
        async with self._freezing:  # so that no freeze is in flight while another call's authority is checked
            await self._barrier()
            return await self._update(request, context)

    async def _update(self, request: pb.UpdateAccountsRequest, context: Any) -> pb.UpdateAccountsResponse:
        commands = [self._command(update, i) for i, update in enumerate(request.updates)]
        if not commands:
            return pb.UpdateAccountsResponse()
        proposals: dict[int, str] = {}
        new: list[pb.AccountUpdate] = []  # These apply at once. Proposals record their maker themselves.
        role, person = role_of(context.auth_context()), person_of(context.auth_context())
        for i, update in enumerate(request.updates):
            needs_two = self._approval_rules.of_update(update)
            if role in STAFF:
                staff_rules.check_update(self._store, role, update, self._time_ns())
                needs_two = needs_two or staff_rules.needs_second_approver(
                    self._store, self._approval_rules, role, update
                )
            if self._store.remembered(update.request_id) is not None:
                continue
            others = [*freezes.for_other_wallets(self._store, update, other_wallets)]
            further = [self._command(one, i) for one in others]
            if needs_two:
                proposals[i], commands[i] = self._proposals.proposing(person, [commands[i], *further])
            else:
                commands += further
                new += [update, *others]
        # A proposal is checked when it is approved.
        freezes.check_legal_freezes(self._store, commands, self._admission.unapplied_commands)
        beside = [*block_marks_for(self._store, commands), *freezes.takeovers(self._store, commands)]
        beside += closing_records(self._store, commands)
        freeze = freezes.Freeze(role, actor.reason if (actor := current_actor()) is not None else "")
        beside += freezes.freeze_records(self._store, new, person, freeze)
        if role in STAFF:
            beside += staff_rules.author_records(self._store, new, person, self._time_ns())
        applied = await self._admission.submit(commands=[*commands, *beside])
        results = _command_results(applied)[: len(request.updates)]
        answered = zip(request.updates, results, strict=True)
        self._guard.sim_swaps.inc(sum(one.set_sim_swap_time_ns > 0 and not result.status for one, result in answered))
        for i, proposal_id in proposals.items():
            results[i].account_number = request.updates[i].account_number
            self._proposals.fill_result(proposal_id, results[i])
        return pb.UpdateAccountsResponse(results=results)

    def _command(self, update: pb.AccountUpdate, at: int) -> raft_pb2.Command:
        store, number = self._store, update.account_number
        command = self._key_ring.command(partial(changing, update, f"updates[{at}]"))
        flags = int(store.columns[number, Column.FLAGS]) if 0 < number <= store.accounts_total else 0
        return for_older_nodes(command, store.rules, flags)

    async def _set_pins(self, accounts: Sequence[pb.NewAccount], applied: Applied) -> None:
        """Set the PINs of new accounts in a second log entry, because a PIN verifier depends on the account number."""
        commands = []
        for account, outcome in zip(accounts, applied.commands, strict=True):
            number, is_retry = outcome.account_number, outcome.status == CommandStatus.EXISTS
            if not account.pin or (is_retry and self._approval_rules.of_later_pin(number)):
                continue
            if is_retry or outcome.status == CommandStatus.OK:
                commands.append(self._key_ring.command(partial(pin_setting, account.request_id, number, account.pin)))
        if commands:
            try:
                await self._admission.submit(commands=commands)
            except Exception as error:
                raise UnknownOutcomeError(
                    "the accounts exist, but their PINs may not have been set; retry with the same IDs"
                ) from error

    async def LookupAccounts(self, request: pb.LookupAccountsRequest, context: Any) -> pb.LookupAccountsResponse:
        check_count("handles", len(request.handles) + len(request.account_numbers), LOOKUPS_IN_CALL_MAX)
        position = await self._read_position(request.stale_ok)
        numbers = list(request.account_numbers)
        numbers += [self._by_handle(handle, f"handles[{i}]") for i, handle in enumerate(request.handles)]
        rows = self._store.applied_rows(numbers)
        accounts = [self._account(number, rows.get(number)) for number in numbers]
        return pb.LookupAccountsResponse(accounts=accounts, **self._as_of(position))

    async def LookupTransfers(self, request: pb.LookupTransfersRequest, context: Any) -> pb.LookupTransfersResponse:
        check_count("ids", len(request.ids), LOOKUPS_IN_CALL_MAX)
        ids = [id_from_bytes(raw, f"ids[{i}]") for i, raw in enumerate(request.ids)]
        position = await self._read_position(request.stale_ok)
        found = (stored_message(self._store.lookup_transfer(number)) for number in ids)
        may_be_slow = self._store.database.archived_position and len(ids) > ARCHIVED_ENTRIES_MAX
        transfers = await asyncio.to_thread(lambda: list(found)) if may_be_slow else list(found)
        return pb.LookupTransfersResponse(transfers=transfers, **self._as_of(position))

    async def GetStatement(self, request: pb.GetStatementRequest, context: Any) -> pb.GetStatementResponse:
        size = page_size(request.page_size, STATEMENT_PAGE_DEFAULT, STATEMENT_PAGE_MAX)
        _check_span(request.from_time_ns, request.to_time_ns)
        before = _page_reference(request.page_token)
        store, from_ns, to_ns = self._store, request.from_time_ns, request.to_time_ns
        is_past = self._is_past(to_ns, request.account_number, before)
        position = await self._read_position(request.stale_ok or is_past)
        number = self._existing(request.account_number)
        page = await self._scan(lambda is_over: statement_page(store, number, before, size, from_ns, to_ns, is_over))
        return pb.GetStatementResponse(
            transfers=[stored_message(stored) for stored in page.transfers],
            next_page_token=str(page.next_reference or ""),
            receipts=page.receipts,
            payment_kinds=page.payment_kinds,
            **self._as_of(position),
        )

    async def GetCustomerStatement(
        self, request: pb.GetCustomerStatementRequest, context: Any
    ) -> pb.GetCustomerStatementResponse:
        size = page_size(request.page_size, STATEMENT_PAGE_DEFAULT, STATEMENT_PAGE_MAX)
        _check_span(request.from_time_ns, request.to_time_ns)
        before = _page_reference(request.page_token)
        if not self._is_past(request.to_time_ns, request.account_number, before):
            await self._barrier()
        self._existing(request.account_number)
        style = self._statement_style()
        return await self._scan(lambda is_over: customer_page(self._store, style, request, before, size, is_over))

    async def GetBalanceAt(self, request: pb.GetBalanceAtRequest, context: Any) -> pb.GetBalanceAtResponse:
        before = _page_reference(request.page_token)
        if request.time_ns <= 0:
            raise InvalidRequestError("time_ns: must be a time after 1970")
        if not self._is_past(request.time_ns, request.account_number, before):
            await self._barrier()
        number = self._existing(request.account_number)
        return await self._scan(lambda is_over: balance_at(self._store, number, before, request.time_ns, is_over))

    async def GetTrialBalance(self, request: pb.GetTrialBalanceRequest, context: Any) -> pb.GetTrialBalanceResponse:
        _check_span(request.from_time_ns, request.to_time_ns)
        store, from_ns, to_ns, ledgers = self._store, request.from_time_ns, request.to_time_ns, list(request.ledgers)
        if not self._is_past(to_ns):
            await self._barrier()
        if not request.page_token:
            return await self._reports.run(lambda _: first_page(store, from_ns, to_ns, ledgers))
        parts = await self._reports.run(lambda _: parse_parts(store, request.page_token, to_ns))
        last = max((part.last for part in parts or ()), default=0)
        if last > store.applied_position:
            await self._barrier()  # On a follower, this redirects the caller to the leader.
        if parts is None or last > store.applied_position:
            raise InvalidRequestError(_BAD_TOKEN)
        return await self._reports.run(lambda is_over: next_page(store, parts, ledgers, is_over), continues=True)

    async def _scan(self, work: Callable[[IsOver], _Page]) -> _Page:
        """Run a scan of an account's history in a report thread. Raise InvalidRequestError for a bad page token."""
        try:
            return await self._reports.run(work)
        except UnknownReferenceError as error:
            raise InvalidRequestError(f"{_BAD_TOKEN} for this account") from error

    def _is_past(self, time_ns: int, account_number: int = 0, reference: int = 0) -> bool:
        """Return whether this node has applied everything before that time, so that even a follower may respond."""
        store = self._store
        is_known = account_number <= store.accounts_total and reference >> OFFSET_BITS <= store.applied_position
        return is_known and 0 < time_ns <= store.last_timestamp_ns

    def _existing(self, number: int) -> int:
        if not 0 < number <= self._store.accounts_total:
            raise InvalidRequestError(f"account_number: there is no account {number}")
        return number

    async def _read_position(self, stale_ok: bool) -> int:
        return self._store.applied_position if stale_ok else await self._barrier()

    def _as_of(self, position: int) -> dict[str, Any]:
        """Return the fields of a response that say how recent its read was."""
        timestamp_ns = self._store.last_timestamp_ns
        return {"as_of_position": position, "as_of_timestamp_ns": timestamp_ns, "term": self._barrier.term}

    def _by_handle(self, handle: pb.Handle, field: str) -> int:
        if handle.key not in HANDLE_KEYS:
            raise InvalidRequestError(f"{field}.key: must be one of {', '.join(HANDLE_KEYS)}, not {handle.key[:20]!r}")
        ledger = handle.ledger or CURRENCIES[current_operator().currency].number
        number = self._store.account_by_handle(ledger, handle.key, handle.value)
        if number or handle.key != "msisdn" or ledger not in BY_NUMBER:
            return number
        msisdn = normalised(handle.value, BY_NUMBER[ledger].letters)
        return self._store.account_by_handle(ledger, handle.key, msisdn) if msisdn else 0

    def _account(self, number: int, row: Int64s | None) -> pb.Account:
        if row is None:
            return pb.Account()
        profile, words = self._store.profile(number), row.tolist()
        balance = words[Column.CREDITS_POSTED] - words[Column.DEBITS_POSTED]
        return pb.Account(
            account_number=number,
            ledger=words[Column.LEDGER],
            kind=words[Column.KIND],
            flags=words[Column.FLAGS],
            overdraft_limit_minor=words[Column.OVERDRAFT_LIMIT],
            balance_minor=balance,
            available_minor=balance - words[Column.DEBITS_PENDING],
            debits_posted_minor=words[Column.DEBITS_POSTED],
            credits_posted_minor=words[Column.CREDITS_POSTED],
            debits_pending_minor=words[Column.DEBITS_PENDING],
            credits_pending_minor=words[Column.CREDITS_PENDING],
            create_time_ns=words[Column.CREATED_NS],
            name=profile.name if profile else "",
            handles=[pb.Handle(key=key, value=value) for key, value in profile.handles] if profile else [],
            pin_is_set=any(words[Column.PIN_VERIFIER_0 : Column.PIN_VERIFIER_1 + 1]),
            last_position=words[Column.LAST_REFERENCE] >> OFFSET_BITS,
            sim_swap_time_ns=(words[Column.TIER] >> SIM_SHIFT) * 1_000_000_000,
            freeze=freezes.freeze_of(self._store, number) if words[Column.FLAGS] & AccountFlag.FROZEN else None,
            owner_account=owner_of(self._store, number),
            usage=usage_of(row, self._store.tiers, max(self._time_ns(), self._store.last_timestamp_ns)),
        )


def _command_results(applied: Applied) -> Sequence[pb.CommandResult]:
    return [
        pb.CommandResult(
            status=int(outcome.status),
            status_name=CommandStatus(outcome.status).name.lower(),
            account_number=outcome.account_number,
            position=outcome.position,
            timestamp_ns=outcome.timestamp_ns,
        )
        for outcome in applied.commands
    ]


def _check_span(from_ns: int, to_ns: int) -> None:
    if from_ns < 0:
        raise InvalidRequestError(f"from_time_ns: must not be negative, but is {from_ns}")
    if to_ns < 0 or (to_ns and to_ns <= from_ns):
        raise InvalidRequestError(f"to_time_ns: must be later than from_time_ns {from_ns}, but is {to_ns}")


def _page_reference(token: str) -> int:
    if token and not (token.isascii() and token.isdecimal() and len(token) <= 20):
        raise InvalidRequestError(_BAD_TOKEN)
    return int(token or 0)
