"""Vouchers: paid out once, to the right secret or to the number's own account, or back with the fee."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag
from node.ledger.entry import encode_entry
from node.ledger.statuses import PaymentStatus
from node.outputs.feed.single_events import notices_in
from node.products.vouchers.orders import SECRET_TRIES_MAX, VOUCHER_S, secret_of, waiting
from node.service.payments.stored import StoredPayments
from node.service.rpc.errors import QueueFullError
from node.storage.batch_codec import open_batch
from tests.service.leader import Leader, available_minor
from tests.service.one_node import PIN, PIN_KEY, OneNode, raw

SEND, REDEEM, REVERSAL = (
    payments_pb2.PAYMENT_KIND_SEND_TO_UNREGISTERED,
    payments_pb2.PAYMENT_KIND_REDEEM_VOUCHER,
    payments_pb2.PAYMENT_KIND_REVERSAL,
)
STRANGER = "254712000077"
EVERYBODY = ("wanjiku", "agent", "fees", "excise", "commissions", "vouchers")


class Office:
    def __init__(self, node: OneNode) -> None:
        self.node = node
        self.people = node.people() | node.agents()
        self.leader = Leader(node)

    def has(self, *names: str) -> list[int]:
        return [available_minor(self.node, self.people[name]) for name in names]

    async def send(self, number: int, **changes: Any) -> payments_pb2.Outcome:
        fields = {"kind": SEND, "payee": "0712000077", "amount_minor": 300_000}
        return await self.leader.pay(number, **(fields | changes))

    async def redeem(self, number: int, voucher: int, secret: str, **changes: Any) -> payments_pb2.Outcome:
        fields = {"kind": REDEEM, "payer_msisdn": "", "payer": "20001", "payee": "", "amount_minor": 0}
        fields |= {"original_payment_id": raw(voucher), "secret": secret}
        return await self.leader.pay(number, **(fields | changes))

    async def collect(self, number: int, voucher: int, secret: str) -> payments_pb2.Outcome:
        return await self.redeem(number, voucher, secret, payer="", payer_msisdn=STRANGER, pin="")

    def notices(self) -> list[int]:
        """The changes that the feed reports to the sender."""
        store = self.node.store
        batches = store.export(1, store.applied_position, 1 << 30)
        found = [one for batch in batches for one in notices_in(open_batch(batch), store, self.leader.view)]
        return [one.customer.change for one in found if one.customer.account_number == self.people["wanjiku"]]

    def later(self, seconds: int) -> None:
        self.leader.now_ns += seconds * 1_000_000_000
        self.node.write(encode_entry(self.leader.now_ns))


@pytest.fixture
async def office(node: OneNode) -> Office:
    return Office(node)


async def test_an_agent_pays_it_out_once_against_the_secret(office: Office) -> None:
    sent = await office.send(1)
    assert (sent.status_name, sent.fee_minor, sent.gsma_code) == ("voucher_waits", 10_500, "")
    assert (sent.payer_balance_minor, sent.payer_available_minor, sent.payee_name) == (1_000_000, 689_500, STRANGER)
    assert (len(sent.voucher_secret), len(sent.receipt)) == (6, 10)
    assert sent.expire_time_ns == sent.timestamp_ns + VOUCHER_S * 10**9
    assert (await office.send(1)).voucher_secret == sent.voucher_secret
    told = await office.redeem(2, 1, sent.voucher_secret)
    assert (told.status_name, told.amount_minor, told.commission_minor) == ("ok", 300_000, 2_000)
    assert told.payer_available_minor == 5_302_000
    assert office.has(*EVERYBODY) == [689_500, 5_302_000, 9_130, 1_370, -2_000, 0]
    again = await office.redeem(2, 1, sent.voucher_secret)
    assert (again.status_name, again.duplicate, again.payer_available_minor) == ("ok", True, 5_302_000)
    assert (await office.redeem(3, 1, sent.voucher_secret)).status_name == "voucher_already_redeemed"
    found = StoredPayments(office.leader.view).lookup(1)
    assert (found.end, found.outcome.voucher_secret) == (payments_pb2.PAYMENT_END_POSTED, "")
    assert StoredPayments(office.leader.view).lookup(2).payment.original_payment_id == raw(1)


async def test_after_a_week_everything_goes_back(office: Office) -> None:
    sent = await office.send(1)
    office.later(VOUCHER_S + 1)
    assert office.has(*EVERYBODY) == [1_000_000, 5_000_000, 0, 0, 0, 0]
    assert (await office.redeem(2, 1, sent.voucher_secret)).status_name == "voucher_expired"


async def test_wrong_secrets_are_counted_wherever_the_leader_is(office: Office) -> None:
    sent = await office.send(1)
    wrong = "000000" if sent.voucher_secret != "000000" else "111111"
    for number in range(SECRET_TRIES_MAX):
        leader = office.leader = Leader(office.node)  # another one each time
        agent = ("20001", "20002")[number % 2]
        told = await office.redeem(10 + number, 1, wrong, payer=agent, payee=STRANGER)
        assert (told.status_name, told.gsma_category) == ("voucher_secret_wrong", "authorisation")
        assert (await office.redeem(10 + number, 1, sent.voucher_secret, payer=agent)).duplicate
        office.node.store.checkpoint(wait=True)
        assert leader is office.leader
    assert (await office.redeem(20, 1, sent.voucher_secret, payer="20002")).status_name == "voucher_locked"
    assert office.notices() == [feed_pb2.ACCOUNT_CHANGE_VOUCHER_SECRET_WRONG, feed_pb2.ACCOUNT_CHANGE_VOUCHER_LOCKED]
    assert [one.is_locked for one in waiting(office.leader.view, office.people["wanjiku"])] == [True]
    assert office.has("agent", "vouchers") == [5_000_000, 0]
    office.later(VOUCHER_S + 1)
    assert office.has("wanjiku") == [1_000_000]


async def test_agents_with_only_the_receipt_neither_learn_the_amount_nor_lock_the_voucher(office: Office) -> None:
    office.node.put_rules()
    secret = (await office.send(1)).voucher_secret
    told = [await office.redeem(2, 1, secret, pin="1357")]
    for at in (0, 0, 1, 2, 3, 4):
        guess = {"payer": f"2000{1 + at % 2}", "amount_minor": at * 100_000}
        told.append(await office.redeem(10 + at, 1, "x", **guess))
    told.append(await office.redeem(20, 1, secret, payer="20002"))
    assert [one.status_name for one in told] == ["pin_wrong", *["voucher_secret_wrong"] * 6, "payee_not_found"]
    assert {(one.amount_minor, one.commission_minor) for one in told} == {(0, 0)}
    assert office.notices() == [feed_pb2.ACCOUNT_CHANGE_VOUCHER_SECRET_WRONG]
    assert (await office.redeem(21, 1, secret, payer="20002", payee=STRANGER)).status_name == "ok"


async def test_the_amount_is_shown_during_a_rolling_upgrade(office: Office) -> None:
    office.node.put_rules(4)
    await office.send(1)
    assert (await office.redeem(2, 1, "x")).amount_minor == 300_000


async def test_a_wrong_pin_tells_nothing_about_the_secret(office: Office) -> None:
    sent = await office.send(1)
    wrong = await office.redeem(2, 1, "x", pin="1357")
    right = await office.redeem(3, 1, sent.voucher_secret, pin="1357")
    assert wrong.status_name == right.status_name == "pin_wrong"
    assert (await office.redeem(4, 1, sent.voucher_secret)).status_name == "ok"


async def test_two_at_once_are_compared_one_after_the_other(office: Office) -> None:
    sent = await office.send(1)
    office.node.immediate = False
    first = asyncio.ensure_future(office.redeem(2, 1, "000001"))
    await asyncio.sleep(0)
    with pytest.raises(QueueFullError, match="a conflicting payment is in progress"):
        await office.redeem(3, 1, sent.voucher_secret, payer="20002")
    while not office.node.waiting:
        await asyncio.sleep(0)
    office.node.apply_next()
    assert (await first).status_name == "voucher_secret_wrong"
    office.node.immediate = True
    assert (await office.redeem(3, 1, sent.voucher_secret, payer="20002")).status_name == "ok"


async def test_two_leaders_redeem_and_one_pays(office: Office) -> None:
    sent = await office.send(1)
    office.node.immediate = False
    first = asyncio.ensure_future(office.redeem(2, 1, sent.voucher_secret))
    while len(office.node.waiting) < 1:
        await asyncio.sleep(0)
    office.leader = Leader(office.node)
    second = asyncio.ensure_future(office.redeem(3, 1, sent.voucher_secret, payer="20002"))
    while len(office.node.waiting) < 2:
        await asyncio.sleep(0)
    office.node.apply_next()
    office.node.apply_next()
    assert ((await first).status_name, (await second).status_name) == ("ok", "voucher_already_redeemed")
    assert office.has("agent", "agent2", "vouchers") == [5_302_000, 5_000_000, 0]


async def test_the_sender_takes_it_back_with_the_fee(office: Office) -> None:
    sent = await office.send(1)
    back = await office.leader.pay(2, kind=REVERSAL, payee="", amount_minor=0, original_payment_id=raw(1))
    assert (back.status_name, back.payer_available_minor) == ("ok", 1_000_000)
    assert (await office.redeem(3, 1, sent.voucher_secret)).status_name == "voucher_expired"
    again = await office.leader.pay(4, kind=REVERSAL, payee="", amount_minor=0, original_payment_id=raw(1))
    assert again.status_name == "original_is_not_reversible"


async def test_the_number_s_account_gets_it_only_with_the_secret(office: Office) -> None:
    sent, other = await office.send(1), await office.send(2, payee="0712000078")
    account = office.node.account("msisdn", STRANGER, pin=PIN)
    assert (await office.collect(3, 1, "")).status_name == "voucher_secret_wrong"
    assert (await office.collect(4, 2, other.voucher_secret)).status_name == "payer_is_no_agent"
    assert available_minor(office.node, account) == 0
    told = await office.collect(5, 1, sent.voucher_secret)
    assert (told.status_name, told.commission_minor, told.payer_available_minor) == ("ok", 0, 0)
    assert (await office.collect(5, 1, sent.voucher_secret)).receipt == told.receipt
    assert (await office.collect(6, 1, sent.voucher_secret)).status_name == "voucher_already_redeemed"
    assert (available_minor(office.node, account), *office.has("vouchers", "fees")) == (300_000, 0, 9_130)


async def test_the_number_s_holder_cannot_guess_the_secret(office: Office) -> None:
    sent = await office.send(1)
    office.node.account("msisdn", STRANGER, pin=PIN)
    told = [(await office.collect(10 + number, 1, "x")).status_name for number in range(4)]
    assert told == ["voucher_secret_wrong"] * 3 + ["voucher_locked"]
    assert (await office.collect(20, 1, sent.voucher_secret)).status_name == "voucher_locked"
    assert office.notices() == [feed_pb2.ACCOUNT_CHANGE_VOUCHER_SECRET_WRONG]
    assert (await office.redeem(21, 1, sent.voucher_secret)).status_name == "ok"


async def test_one_agent_cannot_lock_a_voucher(office: Office) -> None:
    sent = await office.send(1)
    told = [(await office.redeem(10 + number, 1, "x")).status_name for number in range(SECRET_TRIES_MAX)]
    assert told == ["voucher_secret_wrong"] * 3 + ["voucher_locked"] * 2
    office.later(2 * 86_400)
    assert (await office.redeem(20, 1, "x")).status_name == "voucher_locked"
    assert [one.is_locked for one in waiting(office.leader.view, office.people["wanjiku"])] == [False]
    assert (await office.redeem(21, 1, sent.voucher_secret, payer="20002")).status_name == "ok"


async def test_an_agent_has_ten_wrong_secrets_a_day_even_when_they_arrive_together(office: Office) -> None:
    sent = [await office.send(number, amount_minor=20_000 + number) for number in range(1, 13)]
    told = []
    for first in (1, 5, 9):
        told += await asyncio.gather(*(office.redeem(20 + one, one, "x") for one in range(first, first + 4)))
    assert [one.status_name for one in told] == ["voucher_secret_wrong"] * 10 + ["voucher_locked"] * 2
    assert (await office.redeem(40, 1, sent[0].voucher_secret)).status_name == "voucher_locked"
    office.later(86_401)
    assert (await office.redeem(41, 1, sent[0].voucher_secret)).status_name == "ok"


async def test_where_the_number_is_needed_a_receipt_alone_reveals_nothing(office: Office) -> None:
    sent, earlier = await office.send(1), await office.send(2, amount_minor=20_000)
    assert (await office.redeem(3, 2, earlier.voucher_secret)).status_name == "ok"
    office.leader.view.voucher_needs_number = True
    assert (await office.redeem(3, 2, earlier.voucher_secret)).status_name == "ok"
    for voucher in (1, 9):
        for payee, status in (("", "payee_not_found"), ("0712000078", "voucher_not_found")):
            told = await office.redeem(4, voucher, sent.voucher_secret, payee=payee)
            assert (told.status_name, told.amount_minor) == (status, 0)
    assert (await office.redeem(4, 1, sent.voucher_secret, payee="0712000077")).status_name == "ok"


async def meanwhile(office: Office, asked: Any, happens: Callable[[], object]) -> Any:
    """`asked`, which the ledger decides after something else that its leader did not know of."""
    office.node.immediate = False
    decided = asyncio.ensure_future(asked)
    await office.node.until_waiting()
    happens()
    office.node.apply_next()
    office.node.immediate = True
    return await decided


async def refused_redemption(office: Office, number: int, secret: str) -> str:
    """By an agent who is frozen in the same moment, and thawed afterwards."""
    freeze = partial(office.node.set_flags, office.people["agent"], AccountFlag.FROZEN | 1)
    told = await meanwhile(office, office.redeem(number, 1, secret), freeze)
    office.node.set_flags(office.people["agent"], AccountFlag(1))
    return str(told.transfer_status_name)


async def test_what_the_ledger_has_refused_is_redeemed_later_and_once(office: Office) -> None:
    sent = await office.send(1)
    for number in (2, 3):
        assert await refused_redemption(office, number, sent.voucher_secret) == "credit_account_frozen"
    assert office.has("agent", "agent2", "vouchers") == [5_000_000, 5_000_000, 0]
    office.node.immediate = False
    first = asyncio.ensure_future(office.redeem(4, 1, sent.voucher_secret))
    await office.node.until_waiting()
    office.leader = Leader(office.node)
    second = asyncio.ensure_future(office.redeem(5, 1, sent.voucher_secret, payer="20002"))
    await office.node.until_waiting(2)
    office.node.apply_next()
    office.node.apply_next()
    assert ((await first).status_name, (await second).status_name) == ("ok", "voucher_already_redeemed")
    assert office.has("agent", "agent2", "vouchers") == [5_302_000, 5_000_000, 0]


async def test_what_the_ledger_has_refused_is_taken_back_by_its_sender(office: Office) -> None:
    sent = await office.send(1)
    await refused_redemption(office, 2, sent.voucher_secret)
    back = await office.leader.pay(3, kind=REVERSAL, payee="", amount_minor=0, original_payment_id=raw(1))
    assert (back.status_name, office.has("wanjiku")) == ("ok", [1_000_000])


async def test_nobody_hears_that_another_was_paid_when_nobody_was(office: Office) -> None:
    """Two leaders, and the ledger refuses the first one's redemption: the second one's has the same id."""
    sent = await office.send(1)
    office.node.immediate = False
    first = asyncio.ensure_future(office.redeem(2, 1, sent.voucher_secret))
    await office.node.until_waiting()
    office.leader = Leader(office.node)
    second = asyncio.ensure_future(office.redeem(3, 1, sent.voucher_secret, payer="20002"))
    await office.node.until_waiting(2)
    office.node.set_flags(office.people["agent"], AccountFlag.FROZEN | 1)
    office.node.apply_next()
    office.node.apply_next()
    office.node.immediate = True
    assert [(await one).status_name for one in (first, second)] == ["payee_frozen", "refused_by_ledger"]
    assert (await office.redeem(3, 1, sent.voucher_secret, payer="20002")).status_name == "refused_by_ledger"
    assert (await office.redeem(4, 1, sent.voucher_secret, payer="20002")).status_name == "ok"


async def test_who_comes_after_the_sender_hears_that_it_went_back(office: Office) -> None:
    sent = await office.send(1)
    back = office.leader.pay(3, kind=REVERSAL, payee="", amount_minor=0, original_payment_id=raw(1))
    office.node.immediate = False
    first = asyncio.ensure_future(back)
    await office.node.until_waiting()
    office.leader = Leader(office.node)
    second = asyncio.ensure_future(office.redeem(2, 1, sent.voucher_secret))
    await office.node.until_waiting(2)
    office.node.apply_next()
    office.node.apply_next()
    assert ((await first).status_name, (await second).status_name) == ("ok", "voucher_expired")


REFUSALS: list[tuple[PaymentStatus, dict[str, Any]]] = [
    (PaymentStatus.VOUCHER_NOT_FOUND, {"original_payment_id": raw(9)}),
    (PaymentStatus.VOUCHER_NOT_FOUND, {"original_payment_id": b"short"}),
    (PaymentStatus.VOUCHER_NOT_FOUND, {"original_payment_id": raw(8)}),  # a payment, and no voucher
    (PaymentStatus.PAYER_IS_NO_AGENT, {"payer": "", "payer_msisdn": "254712000002"}),
    (PaymentStatus.PAYER_NOT_FOUND, {"payer": "99999"}),
    (PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST, {"amount_minor": 299_999}),
    (PaymentStatus.CURRENCY_DIFFERS, {"currency": "UGX"}),
    (PaymentStatus.VOUCHER_SECRET_WRONG, {"secret": ""}),
    (PaymentStatus.VOUCHER_SECRET_WRONG, {"secret": "\N{PILE OF POO}" * 100}),
]


@pytest.mark.parametrize(("status", "changes"), REFUSALS)
async def test_a_refused_redemption_moves_nothing(
    office: Office, status: PaymentStatus, changes: dict[str, Any]
) -> None:
    await office.leader.pay(8, amount_minor=10_000)
    sent = await office.send(1)
    before = office.has(*EVERYBODY)
    told = await office.redeem(2, 1, **({"secret": sent.voucher_secret} | changes))
    assert told.status_name == status.name.lower()
    assert told.gsma_code
    assert office.has(*EVERYBODY) == before


async def test_who_has_an_account_gets_money_and_no_voucher(office: Office) -> None:
    told = await office.send(1, payee="0712000002")
    assert (told.status_name, told.voucher_secret) == ("payee_is_registered", "")
    assert (await office.send(2, payee="rubbish")).status_name == "payee_not_found"


async def test_without_an_account_for_vouchers_none_is_sold(tmp_path: Path) -> None:
    node = OneNode(tmp_path / "bare")
    try:
        node.people()
        told = await Leader(node).pay(1, kind=SEND, payee="0712000077")
        assert told.status_name == "operator_account_missing"
    finally:
        node.store.close()


def test_secrets_follow_from_id_and_key() -> None:
    secrets = {secret_of(PIN_KEY, number) for number in range(1, 200)}
    assert len(secrets) > 190
    assert all(len(secret) == 6 and secret.isdecimal() for secret in secrets)
    assert secret_of(PIN_KEY, 1) == secret_of(PIN_KEY, 1) != secret_of(b"z" * 32, 1)
