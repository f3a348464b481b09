"""Implements SavingsService: the terms, what a customer does with the PIN, and the view for staff."""

from __future__ import annotations

from typing import Any

from kibubu.raft.v1 import raft_pb2
from kibubu.savings.v1 import savings_pb2 as pb
from kibubu.savings.v1 import savings_pb2_grpc
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import CommandStatus, PaymentStatus
from node.payments.plan import derived_id
from node.products.savings.jobs import daily_run
from node.products.savings.records import CHOICES, NOTICE, Lock, SavingsNotice, release_time_ns, savings_of, today
from node.products.savings.rules import last_posting_day
from node.products.savings.terms import BALANCE_MINOR_MAX, BANK, SavingsTerms, system_account, terms_now
from node.service.accounts.sub_accounts import opening
from node.service.payments.order import OK
from node.service.product import NodeParts, ProductServicer
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import leader_only


class SavingsServicer(ProductServicer, savings_pb2_grpc.SavingsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._changing: set[int] = set()  # the wallets with a change that is not applied yet

    async def GetSavingsTerms(self, request: pb.GetSavingsTermsRequest, context: Any) -> pb.GetSavingsTermsResponse:
        await self._barrier()
        if (terms := terms_now(self._view, request.currency)) is None:
            return pb.GetSavingsTermsResponse()
        last_day = daily_run(self._view, self._admission).last_day(terms.currency)
        last_day = last_day and last_posting_day(self._store, terms.currency, last_day)
        return pb.GetSavingsTermsResponse(
            bank=terms.bank,
            bands=[pb.InterestBand(from_minor=one.from_minor, rate_bps=one.rate_bps) for one in terms.bands],
            withholding_tax_bps=terms.withholding_tax_bps,
            locks=[pb.LockTerm(days=one.days, rate_bps=one.rate_bps) for one in terms.locks],
            unlock_wait_days=terms.unlock_wait_days,
            balance_max_minor=terms.balance_max_minor,
            bank_account=system_account(self._store, terms.currency, BANK),
            interest_paid_until_ns=CURRENCIES[terms.currency].clock.day_start_ns(last_day + 1) if last_day else 0,
        )

    async def GetSavings(self, request: pb.GetSavingsRequest, context: Any) -> pb.GetSavingsResponse:
        await self._barrier()
        if not 0 < request.account_number <= self._store.accounts_total:
            raise InvalidRequestError("account_number: must be the number of an account")
        return pb.GetSavingsResponse(savings=savings_of(self._view, request.account_number))

    @leader_only
    async def ManageSavings(self, request: pb.ManageSavingsRequest, context: Any) -> pb.ManageSavingsResponse:
        _check(request)
        await self._barrier()
        view = self._view
        if (terms := terms_now(view, request.currency)) is None:
            return _response(PaymentStatus.TARIFF_MISSING)
        wallet = view.parties.customer(request.currency, request.msisdn)
        if not wallet or view.parties.kind_of(wallet) != AccountKind.CUSTOMER:
            return _response(PaymentStatus.PAYER_NOT_FOUND)
        purpose = b"savings %d" % request.action
        outcome = await self._check_pin(request.currency, wallet, request.pin, purpose, request.request_id)
        if outcome.status:
            return _response(PaymentStatus(outcome.status), pin_tries_left=outcome.pin_tries_left)
        status = OK if request.action == pb.SAVINGS_ACTION_READ else await self._change(wallet, terms, request)
        return _response(status) if status else _response(OK, savings=savings_of(view, wallet))

    async def _change(self, wallet: int, terms: SavingsTerms, request: pb.ManageSavingsRequest) -> PaymentStatus:
        change_id = derived_id(int.from_bytes(request.request_id, "big"), f"savings {request.action}", wallet)
        if (first := self._store.remembered(change_id.to_bytes(16, "big"))) is not None:
            return PaymentStatus.REFUSED_BY_LEDGER if first.outcome.status else OK
        if self._store.columns.item(wallet, Column.FLAGS) & AccountFlag.FROZEN:
            return PaymentStatus.PAYER_FROZEN
        if wallet in self._changing:
            raise NotAppliedError("another change of these savings is in progress; try again")
        decided = self._decide(wallet, terms, request)
        if isinstance(decided, PaymentStatus):
            return decided
        commands, notice = decided
        commands.append(NOTICE.put(wallet, notice, request_id=change_id))
        records = sum(one.HasField("put_document") for one in commands)  # A group cannot open an account.
        groups = [*[(1, 0)] * (len(commands) - records), (records, 0)]
        self._changing.add(wallet)
        try:
            applied = await self._admission.submit(commands=commands, groups=groups)
        finally:
            self._changing.discard(wallet)
        is_done = all(one.status in (CommandStatus.OK, CommandStatus.EXISTS) for one in applied.commands)
        return OK if is_done else PaymentStatus.REFUSED_BY_LEDGER

    def _decide(
        self, wallet: int, terms: SavingsTerms, request: pb.ManageSavingsRequest
    ) -> tuple[list[raft_pb2.Command], SavingsNotice] | PaymentStatus:
        """Return the commands of a change and its notice, or a refusal, or OK if there is nothing to change."""
        view, store, action = self._view, self._store, request.action
        savings, old, commands = savings_of(view, wallet), CHOICES.read_or_empty(store, wallet), []
        if not terms.balance_max_minor and action in (pb.SAVINGS_ACTION_OPEN, pb.SAVINGS_ACTION_START_LOCK):
            return PaymentStatus.TARIFF_MISSING
        if action == pb.SAVINGS_ACTION_OPEN:
            new = opening(store, wallet, AccountKind.SAVINGS, "Savings")
            return OK if savings.savings_account else ([new], SavingsNotice(action))
        if not savings.savings_account:
            return PaymentStatus.PAYEE_NOT_FOUND
        if action == pb.SAVINGS_ACTION_START_LOCK:
            offered = next((one for one in terms.locks if one.days == request.lock_days), None)
            if offered is None or savings.locked_minor:
                return PaymentStatus.TARIFF_MISSING if offered is None else PaymentStatus.REQUEST_ALREADY_PAID
            last_day = today(view, wallet) + offered.days - 1
            chosen = replace(old, lock=Lock(offered.rate_bps, request.target_minor, last_day, terms.unlock_wait_days))
            commands.append(opening(store, wallet, AccountKind.LOCKED_SAVINGS, "Locked savings"))
        elif action == pb.SAVINGS_ACTION_UNLOCK_EARLY:
            if old.lock is None or not savings.locked_minor:
                return PaymentStatus.PAYEE_NOT_FOUND
            last_day = today(view, wallet) + old.lock.wait_days
            is_sooner = last_day < old.lock.last_day
            chosen = replace(old, lock=replace(old.lock, last_day=last_day, is_early=True)) if is_sooner else old
        else:
            chosen = replace(old, declines_interest=action == pb.SAVINGS_ACTION_DECLINE_INTEREST)
        if chosen == old:
            return OK
        commands.append(CHOICES.put(wallet, chosen, replaces_version=CHOICES.version(store, wallet)))
        if chosen.lock is None or chosen.lock == old.lock:
            return commands, SavingsNotice(action)
        return commands, SavingsNotice(action, chosen.lock.target_minor, release_time_ns(view, wallet, chosen.lock))


def _check(request: pb.ManageSavingsRequest) -> None:
    id_from_bytes(request.request_id, "request_id")
    if not pb.SAVINGS_ACTION_READ <= request.action <= pb.SAVINGS_ACTION_UNLOCK_EARLY:
        raise InvalidRequestError("action: must be one of READ to UNLOCK_EARLY")
    if request.action == pb.SAVINGS_ACTION_START_LOCK and not 0 < request.target_minor <= BALANCE_MINOR_MAX:
        raise InvalidRequestError(f"target_minor: must be from 1 to {BALANCE_MINOR_MAX}")


def _response(status: PaymentStatus, **fields: Any) -> pb.ManageSavingsResponse:
    return pb.ManageSavingsResponse(status=status, status_name=status.name.lower(), **fields)
