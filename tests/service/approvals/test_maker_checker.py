"""Every approval policy follows the same rules, and appears in the same list."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from kibubu.bulk.v1 import bulk_pb2
from kibubu.business.v1 import operations_pb2
from kibubu.config.v1 import config_pb2 as pb
from kibubu.customers.v1 import personal_data_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2
from kibubu.holdings.v1 import holdings_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.rails.v1 import rails_pb2, reconciliation_pb2
from kibubu.review.v1 import review_pb2

from node.business_wiring import BusinessApi
from node.installed import APPROVAL_POLICIES
from node.ledger.columns import AccountFlag
from node.products.customers.servicer.personal_data import PersonalDataServicer
from node.products.fraud_reports.servicer import FraudReportsServicer
from node.products.holdings.servicer import HoldingsServicer
from node.products.overdraft.servicer import OverdraftServicer
from node.products.rails.jobs.engine import OutgoingEngine
from node.products.rails.records.destinations import BANK_ACCOUNT
from node.products.rails.records.incoming import open_reviews
from node.products.rails.servicer.staff import RailsServicer, ReconciliationServicer
from node.service.accounts.customer_records import LEGAL_HOLD
from node.service.approvals.proposals import ProposalPolicy, Proposals
from node.service.approvals.summaries import Summary
from node.service.payments.stages.intake import order_of
from node.service.records.codecs import TEXT, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.audit import Actor, write_for
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.tariffs import TariffsInForce
from node.servicers.config import ConfigServicer
from tests.service.api_keys.made import put_key
from tests.service.leader import holding
from tests.service.one_node import PIN
from tests.service.operations.shop import pay
from tests.service.products.customers.counter import SETTINGS
from tests.service.products.fraud_reports.hotline import upheld_report
from tests.service.products.overdraft.lending import Lending
from tests.service.products.rails.exchange import (
    closing_a_review,
    payment_in_suspense,
    purchase_in_review,
    unknown_line,
)
from tests.service.staff.desk import DAY_S, Desk
from tests.service.street import AbortedError
from tests.service.waiting import release_request

MAKER = "operator/amina"
PENDING, APPROVED, REJECTED, EXPIRED = (
    pb.PROPOSAL_STATE_WAITS, pb.PROPOSAL_STATE_APPROVED, pb.PROPOSAL_STATE_REFUSED, pb.PROPOSAL_STATE_LAPSED,
)  # fmt: skip
MOTTO = RecordType("test-motto", TEXT_KEY, TEXT)
PRODUCT_POLICY = ProposalPolicy(
    "motto", lambda _, proposed: Summary(f"Motto: {MOTTO.written_by(proposed.commands[0])}"), frozenset({"care"})
)
SUMMARIES = {
    "configuration": "document rates KES/UGX",
    "float": "Issue float: KES 500.00, Agent",
    "transfer": "Transfer by the operator: KES 500.00",
    "motto": "Motto: Haba na haba",
    "reversal": "Return KES 500.00 from ",
    "bulk": "Pay KES 500.00 from paybill:",
    "fraud": "Release KES 70,000.00 from ",
    "fraud_list": "Fraud list: 254799000001: allow until 2100-01-01",
    "payout": "duka: pay KES 500.00 from ",
    "outgoing": "Refund ",
    "allocation": "Move KES 0.01 from the suspense account to Customer",
    "incoming-payment": "Close the review of the incoming payment 2 from hub",
    "bank-account": "Till ",
    "settlement": "Settle a difference with a partner",
    "number-change": "Change the phone number of ",
    "court-hold": "Pay out the court hold HC 1: KES 500.00 of ",
    "wait-release": "End the wait of ",
    "fraud-payout": "Reimburse KES 500.00 to Customer",
    "legal-hold": "Release a legal hold on account #",
    "erasure": "Erase the personal data of account #",
    "overdraft-write-off": "Write off the overdraft of Customer",
}
each_policy = pytest.mark.parametrize("policy", SUMMARIES)


class Bank(Desk):
    """Makes and decides one request of any policy through that policy's own calls."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        leader, node = self.leader, self.town.node
        parts = leader.admission, ReadBarrier(node, str), Guard(node, leader.metrics, str)
        self.business = BusinessApi(leader.view, leader.pipeline, *parts)
        self._servicers[operations_pb2] = self.business.servicer
        self._servicers[overdraft_pb2] = OverdraftServicer(self.business.parts)
        self._servicers[rails_pb2] = RailsServicer(self.business.parts)
        self._servicers[reconciliation_pb2] = ReconciliationServicer(self.business.parts)
        self._servicers[personal_data_pb2] = PersonalDataServicer(self.business.parts)
        self._servicers[holdings_pb2] = HoldingsServicer(self.business.parts)
        self._servicers[fraud_reports_pb2] = FraudReportsServicer(self.business.parts)
        self._servicers[pb] = ConfigServicer(
            self.store, *parts, TariffsInForce(self.store, self.town.tariffs), leader.view.time_ns,
            policies=[*APPROVAL_POLICIES, PRODUCT_POLICY],
        )  # fmt: skip

    async def request(self, policy: str) -> None:
        if policy == "overdraft-write-off":
            lending = Lending(self)
            self.debtor = await lending.borrower()
            await lending.pay(self.debtor, 20_000)
        self.ask_for_two('documents = ["rates"]\ntransfers = ["other"]')
        if policy == "reversal":
            self.receipt = (await self.pay()).receipt
        if policy == "outgoing":
            self.payment_id = await purchase_in_review(self, self.business.parts)
        if policy == "allocation":
            self.incoming_id = await payment_in_suspense(self, self.business.parts)
        if policy == "incoming-payment":
            await payment_in_suspense(self, self.business.parts)
            self.closing = await closing_a_review(self.business.parts)
        if policy == "settlement":
            await payment_in_suspense(self, self.business.parts)
            await self.call("RecordStatement", MAKER, **unknown_line(self)[0])
        if policy == "legal-hold":
            await self._request_legal_hold("PlaceLegalHold")
        if policy == "wait-release":
            self.release = await release_request(self)
        if policy == "fraud-payout":
            self.payout = await upheld_report(self, self.call)
        if policy == "erasure":
            self.former = await self._former_customer()
        if policy == "court-hold":
            self.hold = {"request_id": self.new_id(), "account_number": self.me.account, "reference": "HC 1"}
            await self.call("PlaceCourtHold", MAKER, amount_minor=50_000, **self.hold)
        self.before = self.effects()
        await getattr(self, f"_request_{policy.replace('-', '_')}")()
        (approval,) = await self.pending()
        self.policy, self.request_id = approval.policy, approval.request_id

    async def _request_configuration(self) -> None:
        await self.put("rates", "KES/UGX", 'rate = "28"', MAKER)

    async def _request_overdraft_write_off(self) -> None:
        await self.call(
            "ProposeWriteOff", MAKER, request_id=self.new_id(), account_number=self.debtor.account, cause="CAUSE_DEATH"
        )

    async def _request_float(self) -> None:
        await self.move(50_000, MAKER)

    async def _request_transfer(self) -> None:
        accounts = {"debit_account": self.me.account, "credit_account": self.friend.account}
        transfer = {"id": self.new_id(), "amount_minor": 50_000, "ledger": self.me.ledger, "code": 1_001, **accounts}
        await self.call("CreateTransfers", MAKER, transfers=[transfer])

    async def _request_motto(self) -> None:
        proposals = Proposals(self.store, self.leader.admission, self.leader.view.time_ns)
        command = MOTTO.put("all", "Haba na haba", author="amina")
        first, again = [await proposals.propose(PRODUCT_POLICY, "amina", [command]) for _ in range(2)]
        assert first == again

    async def _request_reversal(self) -> None:
        await self.propose(self.receipt)

    async def _request_bulk(self) -> None:
        rows, payer = [{"row": 1, "payee": self.me.phone, "amount_minor": 50_000}], f"paybill:{self.biller.number}"
        await self.call("SubmitBatch", MAKER, batch_id="may", payer=payer, currency="KES", rows=rows)

    async def _request_fraud(self) -> None:
        """A held payment has no maker. This one needs two analysts, and the first of them takes the maker's part."""
        payment, view = self.payment(amount_minor=7_000_000), self.leader.view
        order: Any = order_of(view, int.from_bytes(payment.payment_id, "big"), payment)
        await holding(view, self.leader.admission).decide(order, PIN)
        await self.call("DecideHeldPayment", MAKER, payment_id=payment.payment_id, verdict=review_pb2.VERDICT_RELEASE)

    async def _request_fraud_list(self) -> None:
        entry = {"msisdn": "254799000001", "verdict": "allow", "until": "2100-01-01"}
        await self.call("ChangeFraudList", MAKER, request_id=self.new_id(), entry=entry)

    async def _request_payout(self) -> None:
        key = put_key(self.town.node, "duka", [self.shop.account], approval_above_minor=100)
        submission = {
            "credential": key,
            "dialect": "test",
            "idempotency_key": "1",
            "order": pay(self.shop, self.me, 50_000),
        }
        await self.call("SubmitOperations", "api/edge", submissions=[submission])

    async def _request_outgoing(self) -> None:
        refund = rails_pb2.RESOLUTION_REFUND
        await self.call("ProposeResolution", MAKER, payment_id=self.payment_id, resolution=refund, reason="Not sent")

    async def _request_allocation(self) -> None:
        fields = {"incoming_id": self.incoming_id, "account_number": self.me.account, "reason": "The sender called"}
        await self.call("ProposeAllocation", MAKER, **fields)

    async def _request_incoming_payment(self) -> None:
        await self.call("ProposeIncomingResolution", MAKER, **self.closing)

    async def _request_settlement(self) -> None:
        await self.call("ProposeSettlement", MAKER, **unknown_line(self)[1])

    async def _request_bank_account(self) -> None:
        await self.call("ProposeBankAccount", MAKER, account_number=self.shop.account)

    async def _former_customer(self) -> int:
        self.town.node.encrypt()
        self.town.document("customers", "KES", SETTINGS.replace(b"retention_years = 7", b"retention_years = 0"))
        account = self.town.node.account("msisdn", "254799000002", name="Zawadi Mwangi")
        closing = {"request_id": self.new_id(), "account_number": account, "change_flags": {"add": AccountFlag.CLOSED}}
        await self.call("UpdateAccounts", MAKER, updates=[closing])
        return account

    async def _request_number_change(self) -> None:
        await self.call(
            "ProposeNumberChange", MAKER, request_id=self.new_id(), account_number=self.me.account, msisdn="0799000077"
        )

    async def _request_wait_release(self) -> None:
        await self.call("ProposeWaitRelease", MAKER, **self.release)

    async def _request_fraud_payout(self) -> None:
        await self.call("ProposeFraudPayout", MAKER, **self.payout)

    async def _request_court_hold(self) -> None:
        await self.call("ProposeCourtHoldEnd", MAKER, pays_out=True, **self.hold)

    async def _request_legal_hold(self, method: str = "ProposeLegalHoldRelease") -> None:
        await self.call(method, MAKER, person={"account_number": self.me.account}, reference="HC 12")

    async def _request_erasure(self) -> None:
        await self.call("ProposeErasure", MAKER, person={"account_number": self.former})

    async def answer(self, who: str, *, approve: bool = True, reason: str = "") -> None:
        """The policies refuse in different ways, so the tests look at the result instead of the response."""
        if self.policy == "fraud" and not approve:
            await self._answer(MAKER, approve=False)
        write_for(Actor(*who.split("/"), "Decide", reason))
        await self._answer(who, approve=approve)
        write_for(None)
        await self.business.operations.writer.settle()
        await self.business.parts.shared(OutgoingEngine).poll()

    async def _answer(self, who: str, *, approve: bool) -> None:
        policy, request_id = self.policy, self.request_id
        with suppress(AbortedError):
            if policy in ("reversal", "fraud"):
                method = "DecideReversal" if policy == "reversal" else "DecideHeldPayment"
                verdict = review_pb2.VERDICT_RELEASE if approve else review_pb2.VERDICT_REFUSE
                await self.call(method, who, payment_id=bytes.fromhex(request_id), verdict=verdict)
            elif policy == "bulk":
                digest = (await self.call("GetBatch", who, batch_id=request_id)).batch.digest
                await self.call("DecideBatch", who, batch_id=request_id, digest=digest, approve=approve)
                await self.call("PayRows", who, batch_id=request_id, first_row=1, count=1)
            elif policy == "payout":
                decision = operations_pb2.DECISION_APPROVE if approve else operations_pb2.DECISION_REJECT
                await self.call("DecideOperation", who, operation_id=bytes.fromhex(request_id), decision=decision)
            else:
                await self.second(request_id, who, approve=approve)

    async def pending(self, who: str = MAKER) -> list[pb.Approval]:
        return list((await self.call("ListApprovals", who)).approvals)

    async def approval(self) -> pb.Approval:
        (found,) = (await self.call("GetApproval", MAKER, request_id=self.request_id)).approvals
        return found

    def effects(self) -> tuple[Any, ...]:
        available = [self.town.available(account) for account in range(1, self.store.accounts_total + 1)]
        bank_account = BANK_ACCOUNT.version(self.store, self.shop.account)
        return (
            available,
            bank_account,
            self.store.documents("partner-difference"),
            [*open_reviews(self.store)],
            self.store.profile(self.me.account).handles,
            self.store.document("fraud_rules", "all") or self.store.document("rates", "KES/UGX"),
            MOTTO.read(self.store, "all"),
            LEGAL_HOLD.read(self.store, str(self.me.account)),
            self.store.personal.is_erased(self.store.accounts_total),
        )


@pytest.fixture
async def bank(tmp_path: Path) -> Bank:
    return Bank(tmp_path)


def test_every_installed_policy_is_tested() -> None:
    assert {one.name for one in APPROVAL_POLICIES} <= set(SUMMARIES)


@each_policy
async def test_only_another_person_approves_and_the_first_decision_wins(bank: Bank, policy: str) -> None:
    await bank.request(policy)
    (listed,), waiting = await bank.pending(), bank.effects()
    assert (listed.policy, listed.state, listed.approvers_missing) == (policy, PENDING, 1)
    assert listed.summary.startswith(SUMMARIES[policy])
    for spelling in (MAKER, "operator/AMINA", "operator/%41mina"):
        await bank.answer(spelling)
        assert (await bank.pending(), bank.effects()) == ([listed], waiting)

    await bank.answer("operator/baraka", reason="Looks right")
    approved, applied = await bank.approval(), bank.effects()
    assert (approved.state, approved.checker, approved.rejection_reason) == (APPROVED, "baraka", "")
    assert applied not in (bank.before, waiting)
    for who, approve in (("baraka", True), ("chege", True), ("chege", False)):
        await bank.answer(f"operator/{who}", approve=approve)
        assert (await bank.approval(), await bank.pending(), bank.effects()) == (approved, [], applied)


@each_policy
async def test_a_rejection_keeps_its_reason_and_has_no_effect(bank: Bank, policy: str) -> None:
    await bank.request(policy)
    await bank.answer("operator/baraka", approve=False, reason="Wrong amount")
    rejected = await bank.approval()
    assert (rejected.state, rejected.checker, rejected.rejection_reason) == (REJECTED, "baraka", "Wrong amount")
    for who, approve in (("baraka", False), ("baraka", True), ("chege", True)):
        await bank.answer(f"operator/{who}", approve=approve, reason="Second thoughts")
        assert (await bank.approval(), await bank.pending(), bank.effects()) == (rejected, [], bank.before)


@each_policy
async def test_an_expired_request_cannot_be_approved(bank: Bank, policy: str) -> None:
    await bank.request(policy)
    expire_time_ns = (await bank.approval()).expire_time_ns
    if policy == "bulk":  # a batch never expires
        bank.wait(365 * DAY_S)
        assert (expire_time_ns, len(await bank.pending())) == (0, 1)
        return
    bank.wait((expire_time_ns - bank.town.now_ns) // 10**9 - 1)
    assert len(await bank.pending()) == 1
    bank.wait(3)
    assert ((await bank.approval()).state, await bank.pending()) == (EXPIRED, [])
    if policy == "wait-release":  # The wait has ended by itself.
        bank.before = bank.effects()
    await bank.answer("operator/baraka")
    assert ((await bank.approval()).state, bank.effects()) == (EXPIRED, bank.before)


@pytest.mark.parametrize(
    ("policy", "roles"),
    [
        ("float", "finance operations"),
        ("motto", "care"),
        ("reversal", "care finance"),
        ("fraud", "analyst"),
        ("payout", ""),
    ],
)
async def test_staff_see_only_what_their_role_may_decide(bank: Bank, policy: str, roles: str) -> None:
    await bank.request(policy)
    staff = ("analyst", "care", "finance", "operations")
    assert [role for role in staff if await bank.pending(f"{role}/baraka")] == roles.split()
    found = [
        role for role in staff if (await bank.call("GetApproval", f"{role}/x", request_id=bank.request_id)).approvals
    ]
    assert found == roles.split()


async def test_a_products_policy_names_the_roles_that_decide(bank: Bank) -> None:
    await bank.request("motto")
    with pytest.raises(AbortedError, match="the role finance may only withdraw its own"):
        await bank.second(bank.request_id, "finance/baraka")
    write_for(Actor("care", "baraka", "DecideProposal", "Too long"))
    assert (await bank.second(bank.request_id, "care/baraka", approve=False)).rejection_reason == "Too long"


async def test_a_node_without_the_product_does_not_decide_its_proposals(bank: Bank) -> None:
    await bank.request("motto")
    proposals = Proposals(bank.store, bank.leader.admission, bank.leader.view.time_ns)
    assert not proposals.listed(pb.ListProposalsRequest(decided=True)).proposals
    with pytest.raises(InvalidRequestError, match="does not know the policy motto"):
        proposals.described(proposals.find(bank.request_id))


@pytest.mark.parametrize("request_id", ["", "x", "0" * 32, "f" * 32, "f" * 33, "20260101-0123456789", "\u0661" * 32])
async def test_an_unknown_id_finds_nothing(bank: Bank, request_id: str) -> None:
    assert not (await bank.call("GetApproval", MAKER, request_id=request_id)).approvals


async def test_a_long_list_says_that_it_is_cut(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.service.approvals.maker_checker.PROPOSALS_SHOWN_MAX", 2)
    for count, truncated in ((1, []), (2, []), (2, ["float"])):
        await bank.move(100)
        response = await bank.call("ListApprovals", MAKER)
        assert (len(response.approvals), response.truncated_policies) == (count, truncated)


async def test_an_approval_that_is_refused_for_repeated_rows_uses_no_allowance(bank: Bank) -> None:
    bank.allow("bulk = 1000")
    payer, statuses = f"paybill:{bank.biller.number}", []
    for batch_id, payee in (("may", bank.me), ("again", bank.me), ("other", bank.friend)):
        rows = [{"row": 1, "payee": payee.phone, "amount_minor": 50_000}]
        batch = (
            await bank.call("SubmitBatch", "finance/amina", batch_id=batch_id, payer=payer, currency="KES", rows=rows)
        ).batch
        decision = {"batch_id": batch_id, "digest": batch.digest, "approve": True, "refuse_repeats": True}
        statuses.append((await bank.call("DecideBatch", "finance/amina", **decision)).status)
    assert statuses == [
        bulk_pb2.BULK_STATUS_OK,
        bulk_pb2.BULK_STATUS_ROWS_REPEAT_ANOTHER_BATCH,
        bulk_pb2.BULK_STATUS_OK,
    ]
