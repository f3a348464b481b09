"""Implements ComplianceService.

The service also reports which accounts belong to one person, so that transaction monitoring never needs an ID number.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from kibubu.compliance.v1 import compliance_pb2 as pb
from kibubu.compliance.v1 import compliance_pb2_grpc
from kibubu.feed.v1.feed_pb2 import OutsidePayment
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import currency_of_ledger
from kibubu_client.phones import normalised
from node.ledger.columns import AccountFlag, Column
from node.ledger.documents import KEY_FORM
from node.ledger.usage import NO_LIMIT, TIER_MASK
from node.products.customers.public import CustomerStates
from node.service import sources
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.freezes import FREEZE, LEGAL_FREEZE, LegalFreeze, changes_freeze, has_legal_freeze, takeovers
from node.service.approvals.staff_rules import HOLDERS, kind_of
from node.service.limits import HOLDERS_PAGE_DEFAULT, HOLDERS_PAGE_MAX
from node.service.payments import screening
from node.service.payments.screening import BLOCK, Block, named_payments, outside_payment
from node.service.product import NodeParts
from node.service.rpc.codec import check_count, id_from_bytes, page_size
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.write_lock import WriteLock

_OWNER_COLUMNS = [int(one) for one in (Column.LEDGER, Column.KIND, Column.TIER, Column.CREATED_NS)]
_HOLDERS = frozenset(map(int, HOLDERS))
_ROWS_AT_ONCE = 256  # Copying rows delays the applying of entries.
_COLUMNS = [int(one) for one in (Column.LEDGER, Column.KIND, Column.FLAGS, Column.TIER, Column.CREATED_NS)]
_FROZEN = int(AccountFlag.FROZEN)


def account_owners(states: CustomerStates, numbers: Sequence[int]) -> list[pb.AccountOwner]:
    store, owners = states.store, []
    limits_minor = {
        number: min(tier.payment_maximum_minor, tier.day_minor, tier.week_minor, tier.month_minor)
        for number, tier in store.tiers.by_number.items()
    }
    for first in range(0, len(numbers), _ROWS_AT_ONCE):
        for number, row in store.applied_rows(numbers[first : first + _ROWS_AT_ONCE]).items():
            ledger, kind, tier, created_ns = row.take(_OWNER_COLUMNS).tolist()
            if kind in _HOLDERS:
                limit_minor = limits_minor.get(tier & TIER_MASK, NO_LIMIT)
                owners.append(pb.AccountOwner(
                    account_number=number, ledger=ledger, kind=kind, create_time_ns=created_ns,
                    owner_account=states.first_account(currency_of_ledger(ledger).letters, number),
                    payment_limit_minor=0 if limit_minor == NO_LIMIT else limit_minor,
                ))  # fmt: skip
    return owners


class ComplianceServicer(compliance_pb2_grpc.ComplianceServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        self._store, self._states = parts.view.store, CustomerStates(parts.view)
        self._guard, self._barrier, self._admission = parts.guard, parts.barrier, parts.admission
        self._freezing = WriteLock(parts.admission)

    async def ListAccountHolders(
        self, request: pb.ListAccountHoldersRequest, context: Any
    ) -> pb.ListAccountHoldersResponse:
        async with self._guard.call("ListAccountHolders", context):
            size = page_size(request.page_size, HOLDERS_PAGE_DEFAULT, HOLDERS_PAGE_MAX)
            check_count("account_numbers", len(request.account_numbers), HOLDERS_PAGE_MAX)
            if sum(map(bool, (request.after_account, request.account_numbers, request.id_number))) > 1:
                raise InvalidRequestError("after_account: give only one of it, account_numbers and id_number")
            if not 0 < request.position_min <= self._store.applied_position:
                await self._barrier()
            position, total = self._store.applied_position, self._store.accounts_total
            response = pb.ListAccountHoldersResponse(accounts_total=total, as_of_position=position)
            numbers: Sequence[int] = sorted(set(request.account_numbers))
            if request.id_number:
                numbers = self._states.holders_of(request.id_number)
            elif not numbers:
                last = min(request.after_account + size, total)
                numbers = range(request.after_account + 1, last + 1)
                response.next_after_account = last if last < total else 0
            response.holders.extend(await asyncio.to_thread(self._holders, numbers))
            return response

    async def ListAccountOwners(
        self, request: pb.ListAccountOwnersRequest, context: Any
    ) -> pb.ListAccountOwnersResponse:
        async with self._guard.call("ListAccountOwners", context):
            check_count("account_numbers", len(request.account_numbers), HOLDERS_PAGE_MAX)
            if not 0 < request.position_min <= self._store.applied_position:
                await self._barrier()
            owners = await asyncio.to_thread(account_owners, self._states, list(request.account_numbers))
            return pb.ListAccountOwnersResponse(owners=owners)

    async def GetOutsidePayment(
        self, request: pb.GetOutsidePaymentRequest, context: Any
    ) -> pb.GetOutsidePaymentResponse:
        # Only work on a case makes this call, so a count under its own name would reveal that a case exists.
        async with self._guard.call("LookupPayment", context):
            payment_id = id_from_bytes(request.payment_id, "payment_id")
            await self._barrier()
            return await asyncio.to_thread(self._outside_payment, payment_id, request.named_party)

    def _outside_payment(self, payment_id: int, named_party: int) -> pb.GetOutsidePaymentResponse:
        store, payment = self._store, None
        if named_party:
            payment = next((one for one in named_payments(store, payment_id) if one.named_party == named_party), None)
        elif stored := store.lookup_payment(payment_id):
            payment = outside_payment(store, stored)
        if payment is None:
            return pb.GetOutsidePaymentResponse()
        numbers = screening.marks_to_block(payment.number, payment.currency)
        return pb.GetOutsidePaymentResponse(
            payment=payment,
            number_marks=sorted(numbers),
            name_marks=screening.name_marks(payment.name),
            wallets=self._wallets(payment),
        )

    def _wallets(self, party: OutsidePayment) -> list[pb.AccountHolder]:
        """Return the wallets with a party's phone number, in any currency.

        A bank account or a meter can look like a national phone number by chance, so that also needs a shared name.
        """
        if not (msisdn := normalised(party.number, party.currency)):
            return []
        accounts = (self._store.account_by_handle(one.number, "msisdn", msisdn) for one in self._store.currencies)
        found = self._holders([one for one in accounts if one])
        is_phone, words = msisdn in party.number.replace(" ", ""), set(party.name.casefold().split())
        return [one for one in found if is_phone or words & set(one.name.casefold().split())]

    async def SetPartyBlock(self, request: pb.SetPartyBlockRequest, context: Any) -> pb.SetPartyBlockResponse:
        # It is counted as an ordinary call, like SetLegalFreeze.
        async with self._guard.call("UpdateAccounts", context, leader_only=True), self._freezing:
            if not KEY_FORM.fullmatch(request.block_id):
                raise InvalidRequestError("block_id: must have 1 to 64 letters, digits and hyphens")
            check_count("marks", len(request.marks), screening.MARKS_MAX)
            if not all(map(screening.MARK.fullmatch, request.marks)):
                raise InvalidRequestError("marks: each must be 32 hexadecimal digits, from GetOutsidePayment")
            await self._barrier()
            if (block := Block(tuple(sorted(request.marks)))) != BLOCK.read_or_empty(self._store, request.block_id):
                await self._admission.submit(commands=[BLOCK.put(request.block_id, block)])
            return pb.SetPartyBlockResponse()

    async def SetLegalFreeze(self, request: pb.SetLegalFreezeRequest, context: Any) -> pb.SetLegalFreezeResponse:
        # This too is counted as an ordinary call, because it follows only from a confirmed sanctions case.
        async with self._guard.call("UpdateAccounts", context, leader_only=True), self._freezing:
            await self._barrier()
            account = request.account_number
            if kind_of(self._store, account) not in _HOLDERS:
                raise InvalidRequestError("account_number: must be the account of a customer, an agent or a business")
            await self._admission.wait_for_commands(lambda one: changes_freeze(one, account))
            if commands := self._freeze_commands(account, is_frozen=request.is_frozen):
                await self._admission.submit(commands=[*commands, *takeovers(self._store, commands)])
            return pb.SetLegalFreezeResponse(holder=self._holders([account])[0])

    def _freeze_commands(self, account: int, *, is_frozen: bool) -> list[raft_pb2.Command]:
        """Return the commands that set or lift the legal freeze, or none if the account is already in that state."""
        store = self._store
        flags, before = store.columns.item(account, Column.FLAGS), LEGAL_FREEZE.read_or_empty(store, account)
        is_done = before.is_set and flags & _FROZEN if is_frozen else not before.is_set
        if is_done or flags & AccountFlag.CLOSED:
            return []
        others = FREEZE.version(store, account)
        if is_frozen:
            record = before if before.is_set else LegalFreeze(True, bool(flags & _FROZEN), others)
            change = raft_pb2.ChangeFlags(account_number=account, add=_FROZEN)
        else:
            record, change = LegalFreeze(), raft_pb2.ChangeFlags(account_number=account, remove=_FROZEN)
            if before.was_frozen or others != before.freeze_version:
                return [LEGAL_FREEZE.put(account, record)]
        return [
            LEGAL_FREEZE.put(account, record),
            raft_pb2.Command(request_id=sources.random_bytes(16), change_flags=change),
        ]

    def _holders(self, numbers: Sequence[int]) -> list[pb.AccountHolder]:
        store, holders = self._store, []
        for first in range(0, len(numbers), _ROWS_AT_ONCE):
            for number, row in store.applied_rows(numbers[first : first + _ROWS_AT_ONCE]).items():
                ledger, kind, flags, tier, created_ns = row.take(_COLUMNS).tolist()
                if kind not in _HOLDERS:
                    continue
                profile, customer = store.profile(number), CUSTOMER.read(store, number)
                holder = pb.AccountHolder(
                    account_number=number, ledger=ledger, kind=kind, flags=flags, name=profile.name if profile else "",
                    tier=tier & TIER_MASK, create_time_ns=created_ns,
                    has_legal_freeze=bool(flags & _FROZEN) and has_legal_freeze(store, number),
                )  # fmt: skip
                if profile is not None:
                    holder.msisdns.extend(value for key, value in profile.handles if key == "msisdn")
                if customer is not None:
                    identity, holder.id_was_seen = customer.identity, customer.id_was_seen
                    holder.id_kind, holder.id_number = identity.id_kind, identity.id_number
                    holder.birth_date, holder.agent_account = identity.birth_date, customer.agent_account
                    if customer.name != holder.name:
                        holder.registered_name = customer.name
                holders.append(holder)
        return holders
