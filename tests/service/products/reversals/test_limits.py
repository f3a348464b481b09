"""Reversals that the payer cannot ask for: refused ones, money already sent back, withdrawals and remittances."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.outputs.feed.events import FeedReader
from node.products.reversals import records
from node.products.reversals.orders import WINDOW_S
from node.products.reversals.rules import PaymentReturns
from node.service.limits import RECENT_WALK_MAX
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import Leader
from tests.service.products.reversals.test_orders import ACHIENG, OTIENO, REFUSE, WANJIKU, Office, office
from tests.service.town import tariffs
from tests.ussd_edge.sms.events import both

__all__ = ["office"]
NAKATO = "256772000001"


async def waiting(office: Office) -> Any:
    listed = await office.stub.ListReversals(review_pb2.ListReversalsRequest(), timeout=10)
    assert listed.waiting_total == len(listed.reversals)
    return listed.reversals


def listed(office: Office, phone: str, currency: str = "KES") -> list[tuple[bool, int]]:
    found = PaymentReturns(office.leader.view).of_customer(currency, phone, with_received=True)
    return [(one.is_received, one.amount_minor) for one in found]


async def send_back(office: Office, number: int, amount_minor: int) -> str:
    outcome = await office.leader.pay(number, payer_msisdn=OTIENO, payee=WANJIKU, amount_minor=amount_minor)
    assert outcome.status_name == "ok"
    return outcome.receipt


@pytest.mark.parametrize("amount_minor", [0, 100])
async def test_payer_cannot_ask_again_after_a_refusal(office: Office, amount_minor: int) -> None:
    await office.send(1)
    first = await office.take_back(2, 1, WANJIKU, amount_minor)
    view = office.leader.view
    await office.leader.admission.submit(commands=[records.dispute_command(view.history.payment(2), view.pin_key)])
    await office.decide(2, REFUSE)
    assert (await office.take_back(3, 1, WANJIKU)).status_name == "original_is_not_reversible"
    assert (await office.take_back(2, 1, WANJIKU, amount_minor)).receipt == first.receipt
    assert listed(office, WANJIKU) == []
    assert (await office.propose(4, 1)).status_name == "reversal_is_reserved"
    ((earlier,),) = [one.earlier for one in await waiting(office)]
    assert (earlier.receipt, earlier.state, earlier.approver) == (
        first.receipt,
        review_pb2.REVIEW_STATE_REFUSED,
        "baraka",
    )
    assert earlier.dispute_time_ns


@pytest.mark.parametrize("parts", [(100_000,), (40_000, 60_000), (120_000,)])
async def test_money_that_was_sent_back_cannot_be_asked_back(office: Office, parts: tuple[int, ...]) -> None:
    await office.send(1)
    assert listed(office, OTIENO) == [(True, 100_000)]
    receipts = [await send_back(office, number, part) for number, part in enumerate(parts, 10)]
    assert (await office.take_back(2, 1, WANJIKU)).status_name == "reversals_exceed_original"
    assert (True, 100_000) not in listed(office, OTIENO)
    await office.propose(3, 1)
    (shown,) = await waiting(office)
    assert (shown.sent_back_minor, shown.sent_back_receipts) == (100_000, receipts[::-1])


async def test_only_the_rest_can_be_asked_back(office: Office) -> None:
    await office.send(1)
    await send_back(office, 2, 97_000)
    assert (await office.take_back(3, 1, WANJIKU, 3_001)).status_name == "reversals_exceed_original"
    assert (await office.take_back(4, 1, WANJIKU)).amount_minor == 3_000


async def test_one_return_counts_against_one_of_two_payments(office: Office) -> None:
    await office.send(1)
    await office.send(2)
    await send_back(office, 3, 100_000)
    asked = [(await office.take_back(10 + original, original, WANJIKU)).status_name for original in (1, 2)]
    assert asked == ["reversal_is_reserved", "reversals_exceed_original"]


async def test_earlier_and_reversed_payments_are_no_return(office: Office) -> None:
    await send_back(office, 1, 100_000)
    await office.send(2)
    await send_back(office, 3, 100_000)
    await office.take_back(4, 3, WANJIKU)
    assert (await office.take_back(5, 2, WANJIKU)).amount_minor == 100_000


async def test_a_return_cannot_be_hidden_behind_other_transfers(office: Office) -> None:
    await office.send(1)
    await send_back(office, 2, 100_000)
    for name, status in (("wanjiku", "reversals_exceed_original"), ("otieno", "original_is_not_reversible")):
        for _ in range(RECENT_WALK_MAX):
            office.node.fund(office.people[name], 100, office.people["issuance"])
        assert (await office.take_back(100 + office.people[name], 1, WANJIKU)).status_name == status


async def test_two_operators_reverse_a_withdrawal_with_its_commission(office: Office) -> None:
    before = office.has("wanjiku", "agent", "commissions")
    paid = await office.leader.pay(1, kind=payments_pb2.PAYMENT_KIND_CASH_OUT, payee="20001", amount_minor=100_000)
    assert (await office.take_back(2, 1, WANJIKU)).status_name == "original_is_not_reversible"
    await office.propose(3, 1)
    await office.decide(3)
    assert office.has("wanjiku", "agent", "commissions") == [before[0] - paid.fee_minor, *before[1:]]


async def remit(office: Office) -> Any:
    """Sends KES 1,000.00, which arrives as UGX 28,450."""
    office.people |= office.node.abroad()
    office.node.set_pin(office.people["nakato"], "2468")
    fields = {"kind": payments_pb2.PAYMENT_KIND_REMITTANCE, "payee": NAKATO, "payee_currency": "UGX"}
    quote = office.leader.quote(amount_minor=100_000, **fields).quote
    return await office.leader.pay(1, amount_minor=100_000, quote=quote, **fields)


async def test_two_operators_reverse_a_remittance_at_its_own_rate(office: Office) -> None:
    (before,) = office.has("wanjiku")
    paid = await remit(office)
    office.node.put_rate("KES/UGX", "40")
    office.node.put_rules()
    office.node.command(set_flags={"account_number": office.people["nakato"], "flags": int(AccountFlag.FROZEN)})
    assert (await office.take_back(2, 1, WANJIKU)).status_name == "original_is_not_reversible"
    assert (await office.take_back(3, 1, ACHIENG)).status_name == "payer_is_no_party_of_the_original"
    assert (await office.propose(4, 1, return_fee=True)).status_name == "reversal_is_reserved"
    (shown,) = await waiting(office)
    assert (shown.currency, shown.amount_minor) == ("UGX", paid.payee_amount_minor)
    assert (shown.payer.currency, shown.payer_amount_minor, shown.fee_minor) == ("KES", 100_000, paid.fee_minor)
    assert (await office.decide(4)).status_name == "ok"
    assert office.has("wanjiku", "nakato") == [before, 0]
    assert (await office.propose(5, 1)).status_name == "reversals_exceed_original"
    office.node.assert_balanced()
    store = office.node.store
    page = FeedReader(store, office.leader.view).read(
        store.applied_position - 1, 0, store.applied_position, payments=True, transfers=False
    )
    to_receiver, to_payer = (text for event in page.events for text in both(event))
    assert "28,450 was returned to Wanjiku +254712000001" in to_receiver
    assert "Ksh1,013.00 was returned to you by Nakato +256772000001" in to_payer


@pytest.mark.parametrize("is_late", [False, True])
async def test_the_receiver_abroad_gives_back_parts_that_add_up(office: Office, is_late: bool) -> None:
    office.leader = Leader(office.node, tariffs=tariffs(SAMPLE_FOLDER / "kenya-2023-07-29.toml"))
    (before,) = office.has("wanjiku")
    paid = await remit(office)
    assert listed(office, NAKATO, "UGX") == [(True, 28_450)]
    office.later(WINDOW_S + 1 if is_late else 1)
    parts = [await office.take_back(10 + n, 1, NAKATO, part, currency="UGX") for n, part in enumerate((7, 1_001, 0))]
    assert {one.status_name for one in parts} == {"reversal_window_is_over" if is_late else "ok"}
    kept = [before - paid.fee_minor - 100_000, 28_450] if is_late else [before - paid.fee_minor, 0]
    assert office.has("wanjiku", "nakato") == kept


async def test_a_payment_that_can_still_be_stopped_does_not_hide_a_return(office: Office) -> None:
    await office.send(1)
    office.leader = Leader(office.node, stop_s=15)
    decoy = await office.leader.pay(2, amount_minor=100_000)
    returned = await office.leader.pay(3, payer_msisdn=OTIENO, payee=WANJIKU, amount_minor=100_000)
    assert {decoy.status_name, returned.status_name} == {"may_still_be_stopped"}
    assert (await office.take_back(4, 1, WANJIKU)).status_name == "reversals_exceed_original"


@pytest.mark.parametrize(("payee", "sent_back_minor"), [(WANJIKU, 20_000), (OTIENO, 0)])
async def test_a_remittance_that_was_sent_back_counts_as_returned(
    office: Office, payee: str, sent_back_minor: int
) -> None:
    office.leader = Leader(office.node, tariffs=tariffs(SAMPLE_FOLDER / "kenya-2023-07-29.toml"))
    await remit(office)
    office.node.put_rate("UGX/KES", "0.035")
    for name, kind in (("fees", AccountKind.FEE_REVENUE), ("excise", AccountKind.EXCISE_DUTY)):
        office.node.account("system", f"UGX/{name}", kind=kind, ledger=800)
    fields = {
        "kind": payments_pb2.PAYMENT_KIND_REMITTANCE, "payer_msisdn": NAKATO, "currency": "UGX", "payee": payee,
        "payee_currency": "KES", "amount_minor": 20_000,
    }  # fmt: skip
    back = await office.leader.pay(2, quote=office.leader.quote(**fields).quote, **fields)
    assert back.status_name == "ok"
    assert listed(office, NAKATO, "UGX") == [(True, 28_450 - sent_back_minor)]
    assert (await office.propose(3, 1)).status_name == "reversal_is_reserved"
    (shown,) = await waiting(office)
    assert shown.sent_back_minor == sent_back_minor
    assert shown.sent_back_receipts == ([back.receipt] if sent_back_minor else [])
