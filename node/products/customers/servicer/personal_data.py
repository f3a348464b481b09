"""Implements PersonalDataService, which exports what the ledger holds about a person and proposes its erasure.

An export lists its fields one by one. It never includes freezes, fraud checks, staff's reasons or secrets, so that it
cannot reveal a compliance case.
"""

from __future__ import annotations

import asyncio
from typing import Any

from kibubu.customers.v1 import customers_pb2, personal_data_pb2_grpc
from kibubu.customers.v1 import personal_data_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import Column
from node.ledger.commands import FORMER, PHONE
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT, TIER_MASK
from node.products.customers.api import NOTES
from node.products.customers.rules.personal_data import (
    ERASURE,
    HOLD_RELEASE,
    Person,
    erasure_commands,
    find_person,
    hold_commands,
    hold_keys,
    hold_references_of,
    phones_of,
)
from node.products.customers.servicer.customers import registration_message
from node.service.accounts.customer_records import CUSTOMER, EXPORT, Customer
from node.service.accounts.status import close_time_ns, is_closed
from node.service.approvals.maker_checker import State
from node.service.approvals.proposals import ProposalPolicy
from node.service.operations.paging import ALL_TIME, appended
from node.service.payments import recent_payees
from node.service.payments.holdings import DECLARED, all_accounts, holdings_of
from node.service.product import ProductServicer
from node.service.rpc.auth import person_of
from node.service.rpc.errors import InvalidRequestError, NotAppliedError
from node.service.rpc.guard import leader_only

_STAFF = "staff"


class PersonalDataServicer(ProductServicer, personal_data_pb2_grpc.PersonalDataServiceServicer):
    @leader_only
    async def ExportCustomer(self, request: pb.ExportCustomerRequest, context: Any) -> pb.ExportCustomerResponse:
        person, author = await self._find(request.person), person_of(context.auth_context()) or None
        await self._admission.submit(commands=[EXPORT.put(one, b"", author=author) for one in person.accounts or [0]])
        response = pb.ExportCustomerResponse(similar_accounts=person.similar_accounts)
        for account in person.accounts:
            response.accounts.append(self._exported(account, person.currency))
            await asyncio.sleep(0)
        for attempt in person.attempts:
            response.registrations.append(_without_staff(attempt.customer))
            response.registrations[-1].expire_time_ns = attempt.expire_time_ns
        return response

    @leader_only
    async def ProposeErasure(self, request: pb.ProposeErasureRequest, context: Any) -> pb.ProposeErasureResponse:
        person = await self._find(request.person)
        commands = erasure_commands(self._store, person, self._view.time_ns())
        response = pb.ProposeErasureResponse(account_numbers=person.accounts, similar_accounts=person.similar_accounts)
        if not request.validate_only:
            response.proposal_id = await self._propose(ERASURE, person_of(context.auth_context()), commands)
        return response

    @leader_only
    async def PlaceLegalHold(self, request: pb.PlaceLegalHoldRequest, context: Any) -> pb.PlaceLegalHoldResponse:
        store, person, author = self._store, await self._find(request.person), person_of(context.auth_context())
        if commands := hold_commands(store, hold_keys(store, person), request.reference, author, is_held=True):
            await self._admission.submit(commands=commands, groups=[(len(commands), 0)])
        if not (keys := hold_keys(store, person)):  # An erasure may also have come just before the hold.
            raise InvalidRequestError("person: has no data that can still be erased, so there is nothing to hold")
        if hold_commands(store, keys, request.reference, author, is_held=True):
            raise NotAppliedError("a concurrent change prevented this one; nothing was applied, so try again")
        return pb.PlaceLegalHoldResponse(
            account_numbers=person.accounts, similar_accounts=person.similar_accounts,
            references=hold_references_of(store, keys),
        )  # fmt: skip

    @leader_only
    async def ProposeLegalHoldRelease(
        self, request: pb.ProposeLegalHoldReleaseRequest, context: Any
    ) -> pb.ProposeLegalHoldReleaseResponse:
        keys, maker = hold_keys(self._store, await self._find(request.person)), person_of(context.auth_context())
        if not (commands := hold_commands(self._store, keys, request.reference, maker, is_held=False)):
            held = ", ".join(hold_references_of(self._store, keys)) or "none"
            raise InvalidRequestError(f"reference: must be one of the person's legal holds ({held})")
        return pb.ProposeLegalHoldReleaseResponse(proposal_id=await self._propose(HOLD_RELEASE, maker, commands))

    async def _propose(self, policy: ProposalPolicy, maker: str, commands: list[raft_pb2.Command]) -> str:
        proposal = await self._proposals.propose(policy, maker, commands)
        if proposal.state is State.REJECTED:
            raise InvalidRequestError(
                f"person: your proposal {proposal.request_id} was rejected; it can be made again in two days"
            )
        return proposal.request_id

    async def _find(self, wanted: pb.Person) -> Person:
        await self._barrier()
        return await asyncio.to_thread(find_person, self._store, wanted)

    def _exported(self, account: int, currency: str) -> pb.PersonalAccount:
        view, store, row = self._view, self._store, self._store.columns[account].tolist()
        exported = pb.PersonalAccount(
            account_number=account, currency=currency, name=view.parties.name_of(account),
            phone_numbers=phones_of(store, account, [PHONE]),
            former_phone_numbers=phones_of(store, account, [FORMER + PHONE]),
            language=view.parties.language_of(account), tier=row[Column.TIER] & TIER_MASK,
            is_closed=is_closed(store, account), is_erased=store.personal.is_erased(account),
            create_time_ns=row[Column.CREATED_NS], close_time_ns=close_time_ns(store, account),
            pin_set_time_ns=row[Column.PIN_SET_NS], sim_swap_time_ns=(row[Column.TIER] >> SIM_SHIFT) * NS,
            balance_minor=row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED],
            sub_accounts=all_accounts(store, account)[1:], holdings=holdings_of(view, account),
        )  # fmt: skip
        versions = (version.value for version in appended(store, CUSTOMER, account, ALL_TIME))
        for customer in dict.fromkeys(one for one in versions if not one.is_erased):
            exported.registrations.append(_without_staff(customer))
            notes = NOTES.read_or_empty(store, customer.registration_id.hex())
            exported.agent_notes.extend(filter(None, (notes.holder_note, notes.status_note)))
        for biller in recent_payees.saved_billers(view, account, store.last_timestamp_ns):
            name, number = view.parties.shown(biller.account_number)
            exported.saved_billers.add(name=name, number=number, reference=biller.reference)
        for export in filter(None, (one.export for one in DECLARED)):
            export(view, exported)
        return exported


def _without_staff(customer: Customer) -> customers_pb2.Registration:
    registration = registration_message(customer)
    registration.operator = _STAFF if registration.operator else ""
    return registration
