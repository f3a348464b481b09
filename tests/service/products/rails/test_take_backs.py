"""Incoming money that is provisional, or that the partner takes back."""

from __future__ import annotations

import asyncio
from itertools import permutations

import pytest
from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_shared.admin.partner_days import incoming_state
from node.ledger.columns import AccountFlag, AccountKind
from node.payments.plan import Leg, pack_chain
from node.products.rails.jobs.crediting import COMMIT_WAIT_NS, IncomingPayments
from node.products.rails.jobs.monitoring import RailsMetrics
from node.products.rails.records import incoming
from node.service.accounts import sub_accounts
from node.service.accounts.freezes import LEGAL_FREEZE, LegalFreeze
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.hub import AMOUNT_MINOR, Hub
from tests.service.products.rails.test_incoming import CREDITED, IN_SUSPENSE, INVALID, OPEN, REFUSED, allocate
from tests.service.street import AbortedError
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

PROVISIONAL = {"is_provisional": True, "may_refuse": True}
PART = {"amendment_id": "R1", "amount_minor": 100, "currency": "KES"}


class Scheme(Hub):
    async def poll(self, later_ns=0):
        self.leader.now_ns += later_ns
        await self.parts.shared(IncomingPayments).poll()

    async def proposal(self, name):
        (one,) = (await self.call("ListIncomingPayments", currency="KES", only_review=True)).payments
        fields = {"incoming_id": one.incoming_id, "resolution": f"INCOMING_RESOLUTION_{name}", "reason": "Line 7"}
        return (await self.call("ProposeIncomingResolution", **fields)).proposal_id

    async def settle(self, name):
        await self.approve(await self.proposal(name))
        await self.poll()

    async def move(self, debit, credit, minor):
        leg = Leg(self.accounts[debit], self.accounts[credit], minor, 2_000, 404)
        await self.leader.admission.submit(transfers=pack_chain(10**9 + self.node.store.applied_position, [leg]))

    def sent_minor(self):
        """Returns what the partner has sent, after checking that reconciliation can explain each transfer."""
        view = self.leader.view
        posted = [one for one in view.history.transfers(self.accounts["hub"]) if not one.outcome["status"]]
        payments = {incoming.incoming_of(view, one) for one in posted}
        sent_minor = sum(minor for one in payments for _, minor in incoming.postings_of(view, one))
        assert sent_minor == -self.available("hub")
        return sent_minor


@pytest.fixture
async def hub(node):
    return Scheme(node)


async def test_provisional_credit_is_spendable_only_after_its_commit(hub):
    assert (await hub.receive(**PROVISIONAL)).result == pb.INCOMING_RESULT_RESERVED
    assert (await hub.receive(**PROVISIONAL, reference="2", payee="0712000999")).status_name == "payee_not_found"
    await hub.receive(**PROVISIONAL, reference="3")
    assert await hub.amend(reference="3") == REFUSED
    assert hub.available("otieno") == FUNDS_MINOR
    hub.new_leader()
    assert await asyncio.gather(hub.amend(is_commit=True), hub.amend(is_commit=True)) == [CREDITED] * 2
    await hub.poll(COMMIT_WAIT_NS)
    assert (hub.available("otieno"), await hub.reviews()) == (FUNDS_MINOR + AMOUNT_MINOR, [])


async def test_commit_for_a_payee_who_was_frozen_meanwhile_goes_to_suspense(hub):
    await hub.receive(**PROVISIONAL)
    hub.node.set_flags(hub.accounts["otieno"], OPEN | AccountFlag.FROZEN)
    assert await hub.amend(is_commit=True) == IN_SUSPENSE


async def test_overdue_credit_goes_to_staff_and_a_late_commit_reopens_it(hub):
    await hub.receive(**PROVISIONAL)
    await hub.poll(COMMIT_WAIT_NS - 1)
    assert not await hub.reviews()
    await hub.poll(1)
    assert await hub.reviews() == [("overdue", 0)]
    (gauge,) = (one for one in RailsMetrics(hub.parts).collect() if one.name == "kibubu_incoming_review_payments")
    assert [one.value for one in gauge.samples] == [1]
    stale = await hub.proposal("RELEASE")
    await hub.settle("CANCEL")
    with pytest.raises(AbortedError, match="has changed"):
        await hub.approve(stale)
    assert not await hub.reviews()
    assert (await hub.amend(is_commit=True), await hub.reviews()) == (REFUSED, [("unmatched", 0)])
    await hub.settle("RELEASE")
    assert (await hub.amend(is_commit=True), hub.sent_minor(), await hub.reviews()) == (CREDITED, AMOUNT_MINOR, [])


async def test_take_backs_are_booked_once_in_any_order(hub):
    steps = [(hub.receive, {}), (hub.amend, PART), (hub.amend, PART | {"amendment_id": "R2"})]
    for number, order in enumerate(permutations(steps)):
        for call, fields in order * 2:
            await call(reference=str(number), **fields)
    await asyncio.gather(*(call(**fields) for call, fields in steps * 2))
    assert hub.sent_minor() == hub.available("otieno") - FUNDS_MINOR == 7 * (AMOUNT_MINOR - 200)
    assert await hub.reviews() == [("taken_back", 0)] * 7


async def test_recovery_stays_in_the_feed_after_the_payee_loses_the_phone_number(hub):
    await hub.receive()
    await hub.amend()
    before = [(one.position, one.offset) for one in hub.events() if one.HasField("manual_debit")]
    handle = {"key": "msisdn", "value": "254712000002"}
    hub.node.command(remove_handle={"account_number": hub.accounts["otieno"], "handle": handle})
    after = [one for one in hub.events() if one.HasField("manual_debit")]
    assert [(one.position, one.offset, one.manual_debit.payment.payer_msisdn) for one in after] == [(*before[0], "")]


async def test_leader_change_leaves_no_take_back_whose_money_is_still_spendable(hub):
    await hub.receive()
    hub.node.immediate = False
    amending = asyncio.create_task(hub.amend())
    await hub.node.until_waiting()
    hub.node.lose_next(but_apply=True)
    assert await amending == pb.INCOMING_RESULT_TRY_AGAIN
    hub.node.immediate = True
    assert (hub.available("otieno"), await hub.reviews()) == (FUNDS_MINOR, [("taken_back", 0)])
    assert (await hub.amend(), hub.sent_minor()) == (CREDITED, 0)


async def test_take_back_recovers_the_rest_if_the_payee_spends_at_the_same_time(hub):
    await hub.receive()
    spent_minor = hub.available("otieno") - 200
    hub.node.before_next_entry(lambda: hub.node.fund(hub.accounts["fees"], spent_minor, hub.accounts["otieno"]))
    assert await hub.amend() == CREDITED
    assert (hub.available("otieno"), await hub.reviews()) == (0, [("taken_back", AMOUNT_MINOR - 200)])


async def test_take_back_for_a_closed_account_is_left_to_staff_and_not_tried_again(hub):
    await hub.receive()
    hub.node.fund(hub.accounts["hub"], AMOUNT_MINOR, hub.accounts["issuance"])
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.CLOSED)
    result, before = await hub.amend(), hub.node.proposed
    await hub.poll()
    assert (hub.node.proposed, result, await hub.reviews()) == (before, CREDITED, [("taken_back", AMOUNT_MINOR)])
    for name in ("RECOVER", "WRITE_OFF"):
        with pytest.raises(AbortedError, match="this payment allows close"):
            await hub.proposal(name)
    await hub.settle("CLOSE")
    assert await hub.reviews() == []


async def test_overdue_credit_from_a_closed_account_can_only_be_cancelled(hub):
    await hub.receive(**PROVISIONAL)
    await hub.poll(COMMIT_WAIT_NS)
    release = await hub.proposal("RELEASE")
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.CLOSED)
    with pytest.raises(AbortedError, match="has been closed since"):
        await hub.approve(release)
    with pytest.raises(AbortedError, match="this payment allows cancel"):
        await hub.proposal("RELEASE")
    await hub.settle("CANCEL")
    assert (hub.available("otieno"), await hub.reviews()) == (FUNDS_MINOR, [])


async def test_released_credit_can_be_cancelled_only_once_its_source_is_closed(hub):
    await hub.receive(**PROVISIONAL)
    await hub.poll(COMMIT_WAIT_NS)
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.FROZEN)
    await hub.settle("RELEASE")
    with pytest.raises(AbortedError, match="this payment allows none"):
        await hub.proposal("CANCEL")
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.CLOSED)
    await hub.settle("CANCEL")
    assert (hub.available("otieno"), await hub.reviews()) == (FUNDS_MINOR, [])


async def test_released_credit_is_not_cancelled_once_a_new_account_can_pay_it(hub):
    await hub.receive(**PROVISIONAL)
    await hub.poll(COMMIT_WAIT_NS)
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.FROZEN)
    await hub.settle("RELEASE")
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.CLOSED)
    cancel, handle = await hub.proposal("CANCEL"), {"key": "system", "value": "KES/partner-hub"}
    hub.node.command(remove_handle={"account_number": hub.accounts["hub"], "handle": handle})
    hub.node.account(*handle.values(), kind=AccountKind.LIQUIDITY, flags=0)
    with pytest.raises(AbortedError, match="has been replaced"):
        await hub.approve(cancel)
    await hub.poll()
    assert (hub.available("otieno"), await hub.reviews()) == (FUNDS_MINOR + AMOUNT_MINOR, [])


async def test_money_in_suspense_is_not_returned_to_a_closed_account(hub):
    await hub.receive(payee="254700000999", may_refuse=False)
    hub.node.fund(hub.accounts["hub"], AMOUNT_MINOR, hub.accounts["issuance"])
    hub.node.set_flags(hub.accounts["hub"], AccountFlag.CLOSED)
    (waiting,) = await hub.in_suspense()
    with pytest.raises(AbortedError, match="the partner's account is closed"):
        await allocate(hub, waiting)


async def test_job_recovers_a_take_back_that_a_failed_leader_has_recorded_without_its_money(hub):
    await hub.receive()
    node, fees, otieno = hub.node, hub.accounts["fees"], hub.accounts["otieno"]
    node.fund(fees, hub.available("otieno") - 200, otieno)
    node.immediate = False
    amending = asyncio.create_task(hub.amend())
    for _ in range(3):  # Each recovery is refused, because the payee has spent a little more.
        await node.until_waiting()
        node.fund(fees, 1, otieno)
        node.apply_next()
    await node.until_waiting()
    node.lose_next(but_apply=True)
    assert await amending == pb.INCOMING_RESULT_TRY_AGAIN
    node.immediate = True
    assert (hub.available("otieno"), await hub.reviews()) == (197, [("taken_back", AMOUNT_MINOR)])
    await hub.poll(0)
    assert (hub.available("otieno"), await hub.reviews()) == (0, [("taken_back", AMOUNT_MINOR - 197)])


async def test_rejection_ends_the_review_of_an_overdue_credit_in_the_same_entry(hub):
    await hub.receive(**PROVISIONAL)
    await hub.poll(COMMIT_WAIT_NS)
    before = hub.node.proposed
    assert (await hub.amend(), await hub.reviews(), hub.node.proposed - before) == (REFUSED, [], 1)


async def test_payment_that_was_taken_back_first_never_reaches_the_payee(hub):
    await hub.amend()
    await hub.amend(reference="2", **PART | {"amount_minor": AMOUNT_MINOR})
    assert await hub.reviews() == [("unmatched", AMOUNT_MINOR)]
    assert [(await hub.receive(reference=one)).result for one in ("REF-1", "2")] == [REFUSED, IN_SUSPENSE]
    assert (hub.sent_minor(), await hub.in_suspense()) == (0, [])


async def test_shortfall_stays_open_until_it_is_recovered_or_written_off(hub):
    await hub.receive()
    store, otieno = hub.node.store, hub.accounts["otieno"]
    hub.node.command(create_account=sub_accounts.opening(store, otieno, AccountKind.SAVINGS, "S").create_account)
    hub.accounts["savings"] = store.accounts_total
    await hub.move("otieno", "savings", 300)
    await hub.move("otieno", "fees", hub.available("otieno") - 200)
    await hub.amend()
    assert await hub.reviews() == [("taken_back", AMOUNT_MINOR - 500)]
    writers = SmsFormatters(load_sentences(), Style())
    _, told = (sms for event in hub.events() for sms in messages_of(event, writers))
    assert (told.msisdn, told.text[:43]) == ("254712000002", "A payment to you was reversed. Ksh5.00 left")
    with pytest.raises(AbortedError, match="holds no money"):
        await hub.proposal("RECOVER")
    await hub.move("fees", "otieno", 50)
    hub.node.set_flags(otieno, OPEN | AccountFlag.FROZEN)
    await hub.settle("RECOVER")
    assert await hub.reviews() == [("taken_back", hub.sent_minor())] == [("taken_back", AMOUNT_MINOR - 550)]
    await hub.settle("WRITE_OFF")
    await hub.amend()
    assert (hub.sent_minor(), await hub.reviews()) == (0, [])


async def test_nothing_is_taken_back_during_a_legal_freeze(hub):
    await hub.receive()
    hub.node.set_flags(otieno := hub.accounts["otieno"], OPEN | AccountFlag.FROZEN)
    hub.node.command(put_document=LEGAL_FREEZE.command(otieno, LegalFreeze(is_set=True), "amina", 0).put_document)
    await hub.amend()
    assert await hub.reviews() == [("taken_back", AMOUNT_MINOR)]
    with pytest.raises(AbortedError, match="is frozen"):
        await hub.settle("RECOVER")
    hub.node.command(put_document=LEGAL_FREEZE.command(otieno, LegalFreeze(is_set=False), "amina", 1).put_document)
    await hub.settle("RECOVER")
    assert (hub.sent_minor(), await hub.reviews()) == (0, [])


async def test_reports_show_that_a_credit_was_taken_back(hub):
    await hub.receive()
    for fields, state in ((PART, "partly_taken_back"), ({}, "taken_back")):
        await hub.amend(**fields)
        listed = await hub.call("ListIncomingPayments", currency="KES", only_review=True)
        assert incoming_state(*listed.payments) == state


async def test_payee_never_loses_more_than_the_credit(hub):
    await hub.receive()
    assert await hub.amend(**PART | {"amount_minor": -1}) == INVALID
    await hub.amend(**PART | {"currency": "UGX"})
    assert (hub.sent_minor(), await hub.reviews()) == (AMOUNT_MINOR, [("unmatched", 0)])
    await hub.amend(**PART | {"amount_minor": AMOUNT_MINOR + 7})
    await hub.amend()
    assert (hub.available("otieno"), await hub.reviews()) == (FUNDS_MINOR, [("taken_back", 7)])


@pytest.mark.parametrize(("target", "shortfall_minor"), [("otieno", 0), ("", AMOUNT_MINOR - 100)])
async def test_money_leaves_suspense_once_and_is_followed_to_its_holder(hub, target, shortfall_minor):
    await hub.receive(payee="nobody")
    (payment,) = await hub.in_suspense()
    stale = await allocate(hub, payment, "wanjiku")
    await hub.amend(**PART)
    await hub.approve(stale)
    await hub.approve(await allocate(hub, payment, target))
    await hub.amend()
    assert (hub.sent_minor(), hub.available("suspense"), hub.available("otieno")) == (0, 0, FUNDS_MINOR)
    assert await hub.reviews() == [("taken_back", shortfall_minor)]


async def test_message_that_fits_no_single_payment_moves_no_money(hub):
    for sender in "ABAB":
        assert (await hub.receive(identifiers={"sender": sender})).result == CREDITED
    await hub.amend()
    await hub.amend(identifiers={"sender": "C"})
    assert (hub.sent_minor(), await hub.reviews()) == (2 * AMOUNT_MINOR, [("unmatched", 0)] * 2)
    await hub.amend(identifiers={"sender": "B"})
    assert hub.sent_minor() == AMOUNT_MINOR


async def test_payment_that_was_stored_without_identifiers_is_still_a_repeat(hub):
    await hub.receive(digest=b"A")
    assert (await hub.receive(digest=b"A", identifiers={"sender": "A"})).is_repeat
    assert (await hub.receive(digest=b"B", identifiers={"sender": "B"}, amount_minor=5)).result == CREDITED
    assert hub.sent_minor() == AMOUNT_MINOR + 5
