"""Unusual money waits in its recipient's account, where it can be recovered but not spent."""

from dataclasses import replace

import pytest
from kibubu.review.v1.review_pb2 import VERDICT_REFUSE

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind as Kind
from node.service.payments import waits
from node.service.payments.holdings import holdings_of
from node.service.payments.stops import StopWindowJob
from tests.service.leader import Leader, available_minor
from tests.service.one_node import PIN
from tests.service.outputs.audit.bank import AMINA, Bank
from tests.service.products.overdraft.lending import Lending
from tests.service.street import AbortedError
from tests.service.town import UGX
from tests.service.waiting import WAIT_S, make_payments_wait

WAIT_NS = WAIT_S * 10**9


class Down:
    async def score(self, *_):
        return None


class Scam(Bank):
    """The sidecar is down. `friend` has KES 100 and an overdraft."""

    async def begin(self):
        self.lending, processor = Lending(self), self.leader.pipeline.processor
        processor.risk = replace(processor.risk, fraud=Down(), unscored_allow_max_minor=100_000)
        self.other, self.friend = self.friend, await self.lending.borrower()
        make_payments_wait(self.node)

    def has(self, party=None):
        """Return the available and the waiting money."""
        self.node.assert_balanced()
        account = (party or self.friend).account
        return self.town.available(account), sum(one.amount_minor for one in waits.of_account(self.store, account))

    async def propose_release(self, paid, reason="She came with her ID"):
        fields = {"request_id": self.new_id(), "payment_id": await self.id_of(paid.receipt), "reason": reason}
        return (await self.call("ProposeWaitRelease", "care/neema", **fields)).proposal_id


@pytest.fixture
async def bank(tmp_path):
    await (bank := Scam(tmp_path)).begin()
    yield bank
    bank.close()


async def test_money_arrives_at_once_and_can_be_spent_only_after_the_wait(bank):
    paid, again = [await bank.pay(payment_id=b"1" * 16) for _ in range(2)]
    until_ns = paid.timestamp_ns + WAIT_NS
    assert (paid.status, paid.wait_until_ns, again.wait_until_ns, bank.has()) == (
        0,
        until_ns,
        until_ns,
        (10_000, 50_000),
    )
    (event,) = (one.payment for one in bank.events(paid.position) if one.HasField("payment"))
    assert (event.payee_available_minor, event.outcome.wait_until_ns) == (10_000, until_ns)
    (shown,) = (one for one in holdings_of(bank.leader.view, bank.friend.account) if one.until_time_ns)
    assert (shown.name, shown.reference, shown.until_time_ns) == ("waiting_money", paid.receipt, until_ns)
    cash = {"kind": Kind.CASH_OUT, "payee": bank.agent.number, "amount_minor": 40_000}
    bank.wait(WAIT_S - 10)
    refused, guessed = [await bank.pay(bank.friend, pin, payment_id=b"2" * 16, **cash) for pin in (PIN, "9999")]
    assert (refused.status_name, refused.waiting.until_time_ns) == ("insufficient_funds", until_ns)
    assert not guessed.HasField("waiting")
    bank.wait(10)
    assert (await bank.pay(bank.friend, **cash)).status_name == "ok"


async def test_statements_show_the_payment_but_not_its_wait(bank):
    await bank.reverse(bank.friend, (await bank.pay()).receipt, 100)
    own = {"request_id": bank.new_id(), "msisdn": bank.friend.phone, "currency": "KES", "pin": PIN}
    balance = await bank.call("CheckBalance", recent_max=5, with_reserved=True, **own)
    lines = (await bank.call("GetCustomerStatement", AMINA, account_number=bank.friend.account)).lines
    assert [one.amount_minor for one in balance.recent] == [one.in_minor - one.out_minor for one in lines]
    assert (len(lines), balance.waiting.amount_minor) == (3, 49_900)


async def test_no_raw_void_or_closing_ends_a_wait(bank):
    await bank.pay()
    (wait,) = waits.of_account(bank.store, bank.friend.account)
    void = {"id": bank.new_id(), "pending_id": wait.transfer_id.to_bytes(16), "flags": TransferFlag.VOID}
    closing = {"request_id": bank.new_id(), "account_number": wait.account, "change_flags": {"add": AccountFlag.CLOSED}}
    assert (await bank.call("CreateTransfers", AMINA, transfers=[void])).results[0].status
    assert (await bank.call("UpdateAccounts", AMINA, updates=[closing])).results[0].status
    assert bank.has() == (10_000, 50_000)


async def test_recipient_returns_waiting_money_only_to_its_own_payer(bank):
    old = await bank.pay(bank.other, amount_minor=30_000)
    bank.town.fund([(bank.friend.account, -30_000)])
    paid = await bank.pay()
    assert [(await bank.reverse(who, old.receipt, 30_000)).status > 0 for who in (bank.friend, bank.other)] == [
        True
    ] * 2
    assert ((await bank.reverse(bank.friend, paid.receipt, 20_000)).status, bank.has()) == (0, (10_000, 30_000))
    (rest,) = waits.of_account(bank.store, bank.friend.account)
    assert abs(rest.until_ns - paid.wait_until_ns) <= 2 * 10**9


async def test_shop_refunds_waiting_money(bank):
    (shop,) = bank.town.parties([AccountKind.TILL])
    paid = await bank.pay(kind=Kind.PAY_TILL, payee=shop.number)
    assert bank.has(shop) == (0, 50_000)
    assert ((await bank.pay(shop, kind=Kind.REFUND, original_receipt=paid.receipt)).status, bank.has(shop)) == (
        0,
        (0, 0),
    )


async def test_rejected_reversal_leaves_the_money_waiting_and_staff_recover_it_despite_a_freeze(bank):
    paid = await bank.pay()
    asked = await bank.reverse(bank.me, paid.receipt)
    assert (asked.amount_minor, bank.has()) == (50_000, (10_000, 0))
    bank.town.set_flags(bank.friend.account, AccountFlag.FROZEN)
    for _ in range(2):
        bank.wait(5)
        assert ((await bank.decide(asked.receipt, verdict=VERDICT_REFUSE)).status, bank.has()) == (0, (10_000, 50_000))
    await bank.decide((await bank.propose(paid.receipt)).receipt)
    assert (bank.has(), bank.gained_minor(bank.me)) == ((10_000, 0), -paid.fee_minor)


async def test_court_takes_free_money_first_and_then_waiting_money(bank):
    paid = await bank.pay()
    hold = {"request_id": bank.new_id(), "account_number": bank.friend.account, "reference": "HC 1"}
    assert (await bank.call("PlaceCourtHold", AMINA, amount_minor=25_000, **hold)).held_minor == 25_000
    assert bank.has() == (0, 35_000)
    bank.town.fund([(bank.friend.account, 15_000)])
    assert ((await bank.reverse(bank.friend, paid.receipt)).status, bank.has()) == (0, (0, 0))


@pytest.mark.parametrize(("pays_out", "left"), [(False, (10_000, 50_000)), (True, (0, 20_000))])
async def test_money_waits_again_if_the_court_releases_it(bank, pays_out, left):
    await bank.pay()
    hold = {"request_id": bank.new_id(), "account_number": bank.friend.account, "reference": "HC 1"}
    for minor in (25_000, 40_000):
        await bank.call("PlaceCourtHold", AMINA, amount_minor=minor, **hold)
    bank.wait(WAIT_S - 60)
    proposed = await bank.call("ProposeCourtHoldEnd", "care/neema", pays_out=pays_out, **hold)
    assert (await bank.lending.approve(proposed.proposal_id), bank.has()) == ("ok", left)
    await bank.lending.days_pass(0.01)
    await bank.pay(bank.other, payee=bank.me.phone, amount_minor=100)
    assert bank.has() == (sum(left), 0)


async def test_waits_cannot_be_turned_off_by_closing_their_account(bank):
    paid = await bank.pay()
    (wait,) = waits.of_account(bank.store, bank.friend.account)
    await bank.reverse(bank.friend, paid.receipt)
    closing = {"account_number": wait.suspense, "change_flags": {"add": AccountFlag.CLOSED}}
    with pytest.raises(AbortedError, match="waits need"):
        await bank.call("UpdateAccounts", AMINA, updates=[{"request_id": bank.new_id(), **closing}])


async def test_lender_is_repaid_only_after_the_wait(bank):
    assert (await bank.lending.pay(bank.friend, 30_000)).borrowed_minor
    paid = await bank.pay()
    await bank.lending.collect()
    assert ((await bank.reverse(bank.friend, paid.receipt, 40_000)).status, bank.has()) == (0, (0, 10_000))
    await bank.lending.days_pass(2.1)
    assert bank.town.balance(bank.friend.account) == 0


async def test_held_payment_starts_to_wait_when_it_is_released(bank):
    held = await bank.pay(payment_id=b"1" * 16, amount_minor=200_000)
    assert (held.status_name, held.wait_until_ns, bank.has()) == ("held_for_review", 0, (10_000, 0))
    bank.wait(3_600)
    for _ in range(2):
        decided = await bank.call("DecideHeldPayment", "analyst/a", payment_id=b"1" * 16, verdict="VERDICT_RELEASE")
        assert (decided.status, bank.has()) == (0, (10_000, 200_000))
    event = bank.events(held.position)[-1]
    assert (event.payment.outcome.wait_until_ns, event.payment.payee_available_minor) == (
        event.timestamp_ns + WAIT_NS,
        10_000,
    )


async def test_send_starts_to_wait_when_its_stop_window_ends(node):
    people, leader = node.people(), Leader(node, stop_s=15)
    node.put_rules()
    make_payments_wait(node)
    before_minor = available_minor(node, people["otieno"])
    sent = [await leader.pay(number, amount_minor=minor) for number, minor in ((1, 100), (2, 50_000), (3, 700))]
    assert sent[1].wait_until_ns == sent[1].stop_until_ns + WAIT_NS
    leader.now_ns += 20 * 10**9
    assert await StopWindowJob(node, node.store, leader.admission, leader.view.time_ns).poll() == 3
    assert available_minor(node, people["otieno"]) == before_minor + 100


async def test_remittance_waits_in_its_recipient_s_currency(bank):
    (abroad,) = bank.town.parties([AccountKind.CUSTOMER], UGX)
    fields = {"kind": Kind.REMITTANCE, "payee": abroad.phone, "payee_currency": "UGX"}
    paid = await bank.pay(quote=bank.quote(**fields).quote, **fields)
    assert bank.has(abroad) == (0, paid.payee_amount_minor) != (0, 0)
    assert not (await bank.call("ListWaitingPayments", "analyst/imani")).total  # No report could hold it.
    await bank.decide((await bank.propose(paid.receipt)).receipt)
    assert bank.gained_minor(bank.me) == -paid.fee_minor


async def test_voucher_is_not_paid_out_until_its_wait_ends(bank):
    paid = await bank.pay(kind=Kind.SEND_TO_UNREGISTERED, payee="254799000001")
    redeem = {"kind": Kind.REDEEM_VOUCHER, "original_receipt": paid.receipt, "secret": paid.voucher_secret}
    assert (await bank.pay(bank.agent, **redeem)).status_name == "original_may_still_be_stopped"
    await bank.lending.approve(await bank.propose_release(paid))
    assert (await bank.pay(bank.agent, **redeem)).status_name == "ok"


async def test_longest_wait_leaves_a_day_to_redeem_a_voucher(bank):
    make_payments_wait(bank.node, wait_h=7 * 24)
    paid = await bank.pay(kind=Kind.SEND_TO_UNREGISTERED, payee="254799000001")
    bank.wait(6 * 86_400 + 1)
    redeem = {"kind": Kind.REDEEM_VOUCHER, "original_receipt": paid.receipt, "secret": paid.voucher_secret}
    assert (await bank.pay(bank.agent, **redeem)).status_name == "ok"


async def test_approval_releases_what_is_left_of_one_payment(bank):
    paid, _ = await bank.pay(), await bank.pay(bank.other)
    with pytest.raises(AbortedError, match="reason: must"):
        await bank.propose_release(paid, " ")
    first, second = await bank.propose_release(paid), await bank.propose_release(paid)
    await bank.reverse(bank.friend, paid.receipt, 20_000)
    assert (await bank.lending.approve(first), bank.has()) == ("ok", (40_000, 50_000))
    with pytest.raises(AbortedError, match="no longer waiting"):
        await bank.lending.approve(second)
    with pytest.raises(AbortedError, match="payment_id: must"):
        await bank.propose_release(paid)


async def test_analysts_list_what_waits_in_wallets_until_it_is_released_or_its_time_is_up(bank):
    async def listed(**paging):
        page = await bank.call("ListWaitingPayments", "analyst/imani", **paging)
        return [one.payment_id for one in page.payments], page.total

    (shop,) = bank.town.parties([AccountKind.TILL])
    assert (await bank.pay(kind=Kind.PAY_TILL, payee=shop.number)).wait_until_ns
    paid = [await bank.pay(), await bank.pay(bank.other), await bank.pay()]
    ids = [await bank.id_of(one.receipt) for one in paid]
    assert [await listed(), await listed(page_size=1), await listed(skip=2)] == [(ids, 3), (ids[:1], 2), (ids[2:], 3)]
    shown = (await bank.call("GetHeldPayment", "analyst/imani", payment_id=ids[1], is_waiting=True)).payment
    assert (shown.payer.account_number, shown.expire_time_ns) == (bank.other.account, paid[1].wait_until_ns)
    assert not (await bank.call("GetHeldPayment", "analyst/imani", payment_id=ids[1])).found
    await bank.reverse(bank.friend, paid[0].receipt, 20_000)
    await bank.lending.approve(await bank.propose_release(paid[1]))
    assert await listed() == ([ids[2], ids[0]], 2)
    bank.wait(WAIT_S)
    assert await listed() == ([], 0)
