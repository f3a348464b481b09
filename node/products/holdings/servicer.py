"""Implements HoldingsService."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from kibubu.holdings.v1 import holdings_pb2 as pb
from kibubu.holdings.v1 import holdings_pb2_grpc

from node.ledger.columns import AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.products.holdings import rules
from node.protection import allowances
from node.service.approvals.staff_rules import HOLDERS, kind_of
from node.service.payments.holdings import holdings_of
from node.service.payments.own_limits import OWN_LIMIT
from node.service.payments.protection import Payer
from node.service.payments.view import LedgerView
from node.service.product import NodeParts, ProductServicer
from node.service.rpc.auth import person_of
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import leader_only
from node.service.rpc.write_lock import WriteLock


class HoldingsServicer(ProductServicer, holdings_pb2_grpc.HoldingsServiceServicer):
    def __init__(self, parts: NodeParts) -> None:
        super().__init__(parts)
        self._placing = WriteLock(parts.admission)

    async def ListHoldings(self, request: pb.ListHoldingsRequest, context: Any) -> pb.ListHoldingsResponse:
        view, holder = self._view, await self._holder(request.account_number)
        return pb.ListHoldingsResponse(holdings=[*holdings_of(view, holder), *_allowances(view, holder)])

    @leader_only
    async def PlaceCourtHold(self, request: pb.PlaceCourtHoldRequest, context: Any) -> pb.PlaceCourtHoldResponse:
        async with self._placing:
            request_id = id_from_bytes(request.request_id, "request_id")
            reference = rules.checked_reference(request.reference)
            if request.amount_minor <= 0:
                raise InvalidRequestError("amount_minor: must be positive")
            view, holder = self._view, await self._holder(request.account_number)
            if view.store.rules < ATOMIC_GROUPS:
                raise InvalidRequestError(
                    "reference: some node still runs an older release, which has no court holds; upgrade it first"
                )
            await rules.place_court_hold(view, self._admission, request_id, holder, reference, request.amount_minor)
            return pb.PlaceCourtHoldResponse(held_minor=rules.sum_minor(rules.court_holds_of(view, holder)[reference]))

    @leader_only
    async def ProposeCourtHoldEnd(
        self, request: pb.ProposeCourtHoldEndRequest, context: Any
    ) -> pb.ProposeCourtHoldEndResponse:
        request_id = id_from_bytes(request.request_id, "request_id")
        holder = await self._holder(request.account_number)
        if not (legs := rules.court_holds_of(self._view, holder)[rules.checked_reference(request.reference)]):
            raise InvalidRequestError(f"reference: account {holder} has no court hold with this reference")
        transfers = rules.court_hold_ending(request_id, legs, pays_out=request.pays_out)
        proposal = await self._proposals.propose(rules.COURT_HOLD_END, person_of(context.auth_context()), (), transfers)
        return pb.ProposeCourtHoldEndResponse(proposal_id=proposal.request_id)

    @leader_only
    async def ProposeNumberChange(
        self, request: pb.ProposeNumberChangeRequest, context: Any
    ) -> pb.ProposeNumberChangeResponse:
        id_from_bytes(request.request_id, "request_id")
        wallet = await self._holder(request.account_number)
        commands = rules.number_change_commands(self._store, request.request_id, wallet, request.msisdn)
        proposal = await self._proposals.propose(rules.NUMBER_CHANGE, person_of(context.auth_context()), commands)
        return pb.ProposeNumberChangeResponse(proposal_id=proposal.request_id)

    @leader_only
    async def ProposeWaitRelease(
        self, request: pb.ProposeWaitReleaseRequest, context: Any
    ) -> pb.ProposeWaitReleaseResponse:
        await self._barrier()
        maker = person_of(context.auth_context())
        command = rules.wait_release_command(self._view, request, maker)
        proposal = await self._proposals.propose(rules.WAIT_RELEASE, maker, [command])
        return pb.ProposeWaitReleaseResponse(proposal_id=proposal.request_id)

    async def _holder(self, account: int) -> int:
        await self._barrier()
        if kind_of(self._store, account) not in HOLDERS:
            raise InvalidRequestError("account_number: must be the account of a customer, an agent or a business")
        return account


def _allowances(view: LedgerView, holder: int) -> Iterator[pb.Holding]:
    settings = view.protection(view.store.columns.item(holder, Column.LEDGER), now_ns := view.time_ns())
    if settings is None or view.parties.kind_of(holder) != AccountKind.CUSTOMER:
        return
    payer = Payer(view, settings, holder, now_ns)
    if not (payer.is_cooling or payer.events.own_limit_minor):
        return
    facts, allowance = payer.with_sums(payer.events), partial(pb.Holding, kind=pb.HOLDING_KIND_ALLOWANCE)
    for one in allowances(settings, facts):
        name = "swap_cooling_off" if one.refuses else "reset_cooling_off"
        yield allowance(name=name, amount_minor=one.left_minor, until_time_ns=one.until_ns)
    if facts.own_limit_minor:
        yield allowance(name="own_limit", amount_minor=facts.own_limit_minor)
        yield allowance(name="own_limit_left", amount_minor=max(facts.own_limit_minor - facts.new_today_minor, 0))
        if (own := OWN_LIMIT.read_or_empty(view.store, holder).at(now_ns)).next_from_ns:
            name = "own_limit_raise" if own.next_minor else "own_limit_end"
            yield allowance(name=name, amount_minor=own.next_minor, until_time_ns=own.next_from_ns)
