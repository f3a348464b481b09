"""Checks that only the leader makes also hold against what arrives while a payment is being scored."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.columns import AccountFlag
from node.payments.pin import verifier
from node.service.api_keys.keys import API_KEY
from node.service.payments.calls import response_of
from node.service.payments.repeats import REPEAT_RULE
from node.warm_up import warm_up
from tests.service.one_node import PIN, PIN_KEY, raw
from tests.service.operations.shop import Shop, ending, pay
from tests.service.town import Party

LOCKED, FROZEN, USUAL = int(AccountFlag.PIN_LOCKED), int(AccountFlag.FROZEN), 1
REPEATED = "same_payment_was_just_made"


@pytest.fixture(scope="module", autouse=True)
def _compiled() -> None:
    """A payment that waits for the compiler would time out."""
    warm_up()


@pytest.fixture
async def shop(tmp_path: Path) -> AsyncIterator[Shop]:
    made = Shop(tmp_path)
    yield made
    made.store.close()


class Scoring:
    """Holds the fraud check's answers back until `may_answer` is set."""

    def __init__(self, shop: Shop) -> None:
        self.was_asked, self.may_answer, self._score = asyncio.Event(), asyncio.Event(), shop.town.check.score
        shop.town.check.score = self.score

    async def score(self, *asked: Any) -> Any:
        self.was_asked.set()
        await self.may_answer.wait()
        return await self._score(*asked)


async def by_pin(shop: Shop, number: int, **fields: Any) -> pb.Outcome:
    payment = pb.Payment(payment_id=raw(number), currency="KES", amount_minor=15_000, **fields)
    answers = await shop.leader.pipeline.answer_all([(pb.MakePaymentRequest(payment=payment, pin=PIN), payment)])
    return response_of(answers).items[0].outcome


def send(shop: Shop, number: int, payer: Party, payee: Party) -> asyncio.Future[pb.Outcome]:
    fields = {"kind": pb.PAYMENT_KIND_SEND_MONEY, "payer_msisdn": payer.phone, "payee": payee.phone}
    return asyncio.ensure_future(by_pin(shop, number, **fields))


def command(action: str, account: int, **fields: Any) -> raft_pb2.Command:
    if action == "set_pin_verifier":
        fields["pin_verifier"] = verifier(PIN_KEY, account, "8642")
    return raft_pb2.Command(request_id=raw(1 << 90), **{action: {"account_number": account, **fields}})


async def some_turns() -> None:
    for _ in range(50):
        await asyncio.sleep(0)


@pytest.mark.parametrize("by_column", [False, True])
@pytest.mark.parametrize(
    ("action", "fields", "status"),
    [
        ("block_account", {}, "pin_locked"),
        ("change_flags", {"add": LOCKED}, "pin_locked"),
        ("set_flags", {"flags": LOCKED | USUAL}, "pin_locked"),
        ("set_pin_verifier", {"temporary": True}, "pin_wrong"),
        ("change_flags", {"add": FROZEN}, "payer_frozen"),
    ],
)
async def test_no_money_leaves_after_a_confirmed_revocation(
    shop: Shop, by_column: bool, action: str, fields: dict[str, Any], status: str
) -> None:
    scoring, shop.leader.pipeline.fast_path_from = Scoring(shop), 1 if by_column else 99
    revoked, other = send(shop, 71, shop.customer, shop.friend), send(shop, 72, shop.friend, shop.till)
    await scoring.was_asked.wait()
    await shop.leader.admission.submit(commands=[command(action, shop.customer.account, **fields)])
    scoring.may_answer.set()
    assert [(await revoked).status_name, (await other).status_name] == [status, "ok"]
    assert (await send(shop, 71, shop.customer, shop.friend)).status_name == status
    assert shop.gained(shop.customer) == 0


async def test_holder_cannot_give_money_back_while_a_freeze_is_on_its_way(shop):
    await send(shop, 71, shop.customer, shop.friend)
    freezing = shop.leader.admission.submit(commands=[command("change_flags", shop.friend.account, add=FROZEN)])
    shop.node.immediate, frozen = False, asyncio.ensure_future(freezing)
    await shop.node.until_waiting()
    fields = {"kind": pb.PAYMENT_KIND_REVERSAL, "payer_msisdn": shop.friend.phone, "original_payment_id": raw(71)}
    returned = asyncio.ensure_future(by_pin(shop, 72, **fields))
    await shop.node.until_waiting(2)
    shop.node.immediate = True
    shop.node.apply_next()
    shop.node.apply_next()
    await frozen
    assert ((await returned).status_name, shop.gained(shop.friend)) == ("payer_frozen", 15_000)


async def test_payee_that_is_frozen_during_scoring_is_named(shop: Shop) -> None:
    scoring, sent = Scoring(shop), send(shop, 71, shop.customer, shop.friend)
    await scoring.was_asked.wait()
    await shop.leader.admission.submit(commands=[command("change_flags", shop.friend.account, add=FROZEN)])
    scoring.may_answer.set()
    assert (await sent).status_name == "payee_frozen"


async def test_block_that_is_not_yet_applied_stops_a_later_payment(shop: Shop) -> None:
    shop.node.immediate = False
    blocking = shop.leader.admission.submit(commands=[command("block_account", shop.customer.account)])
    blocked = asyncio.ensure_future(blocking)
    await shop.node.until_waiting()
    sent = send(shop, 71, shop.customer, shop.friend)
    await shop.node.until_waiting(2)
    shop.node.immediate = True
    shop.node.apply_next()
    shop.node.apply_next()
    await blocked
    assert ((await sent).status_name, shop.gained(shop.customer)) == ("pin_locked", 0)


async def test_block_does_not_share_an_entry_with_earlier_payments(shop: Shop) -> None:
    admission = shop.leader.admission
    paid, blocked = await asyncio.gather(
        admission.submit(payments=bytes(128)),
        admission.submit(commands=[command("block_account", shop.customer.account)]),
    )
    assert paid.position < blocked.position


async def test_block_of_a_business_stops_its_payment_by_key(shop: Shop) -> None:
    scoring, paying = Scoring(shop), asyncio.ensure_future(shop.run(pay(shop.till, shop.customer)))
    await scoring.was_asked.wait()
    await shop.leader.admission.submit(commands=[command("block_account", shop.till.account)])
    scoring.may_answer.set()
    assert ending(await paying) != "completed"
    assert shop.gained(shop.customer) == 0


async def test_revoked_key_stops_its_payment_in_flight(shop: Shop) -> None:
    scoring, paying = Scoring(shop), asyncio.ensure_future(shop.run(pay(shop.till, shop.customer)))
    await scoring.was_asked.wait()
    key = shop.store.document(API_KEY.name, shop.credential.key_id)
    body = msgspec.json.encode(replace(API_KEY.decode(key.body), withdrawn=True))
    put = raft_pb2.PutDocument(kind=key.kind, key=key.key, body=body, author="a", replaces_version=key.version)
    await shop.leader.admission.submit(commands=[raft_pb2.Command(request_id=raw(1 << 90), put_document=put)])
    scoring.may_answer.set()
    assert ending(await paying) != "completed"
    assert shop.gained(shop.customer) == 0


@pytest.mark.parametrize("key_is_first", [False, True])
async def test_repeat_rule_holds_between_key_and_pin(shop: Shop, key_is_first: bool) -> None:
    shop.town.document(REPEAT_RULE.name, str(shop.till.account), b"600")
    fields = {"kind": pb.PAYMENT_KIND_MERCHANT_PAYOUT, "payer": shop.till.number, "payee": shop.customer.phone}
    scoring, ways = Scoring(shop), [by_pin(shop, 71, **fields), shop.run(pay(shop.till, shop.customer))]
    first = asyncio.ensure_future(ways[key_is_first])
    await scoring.was_asked.wait()
    second = asyncio.ensure_future(ways[not key_is_first])
    while shop.leader.pipeline.queue_length < 2:
        await asyncio.sleep(0)
    await some_turns()
    scoring.may_answer.set()
    await asyncio.gather(first, second)
    assert (second if key_is_first else first).result().status_name == (REPEATED if key_is_first else "ok")
    assert shop.gained(shop.customer) == 15_000


async def test_repeat_rule_compares_whole_references(shop: Shop) -> None:
    shop.town.document(REPEAT_RULE.name, str(shop.till.account), b"600")
    references = ("WATER-202621146653457", "WATER-202621146653458", "WATER-20262114665345", "water-2026 21146653457")
    endings = [ending(await shop.run(pay(shop.till, shop.paybill, reference=one))) for one in references]
    assert [one == "completed" for one in endings] == [True, True, True, False]
