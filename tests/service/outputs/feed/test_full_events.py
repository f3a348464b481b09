"""Every kind of payment in the feed: made by column or record by record, and read whole or in shards."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import product
from typing import Any

import numpy as np
import pytest
from kibubu.feed.v1 import feed_pb2

from node.ledger.statuses import PaymentKind
from node.outputs.feed import vectorised_events
from node.outputs.feed.events import FeedReader, Page
from node.outputs.feed.shards import WHOLE, Shard, shard_of
from node.outputs.feed.single_events import SingleEvents
from node.payments.kinds import KINDS
from node.service.limits import OUTBOX_SHARDS_MAX
from node.service.rpc.errors import InvalidRequestError
from tests.service.every_kind.circumstances import COLUMNS
from tests.service.every_kind.test_every_kind import CELLS, _scene, town  # noqa: F401
from tests.service.every_kind.ways import AGENT, CUSTOMER, signed_by
from tests.service.town import Town
from tests.ussd_edge.sms.events import STYLE, WORDS_OF
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.limits import SHARDS_MAX
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.shard_assignment import ShardAssignment
from ussd_edge.sms.source import Source

pytestmark = pytest.mark.timeout(400)
PAGE = 25


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.outputs.feed.events.FEED_EVENTS_IN_PAGE_MAX", PAGE)


async def pay_in_every_way(town: Town) -> None:  # noqa: F811
    if len(events_of(town)) < len(CELLS) // len(COLUMNS):
        for row, column in CELLS:
            if column in ("paid", "ugx", "twice", "refused", "spent"):
                await COLUMNS[column](await _scene(town, row.way, row.to, column))
        (agent,), (customer,) = (town.parties([kind], shillings=1_500) for kind in (AGENT, CUSTOMER))
        deposit = {"kind": PaymentKind.CASH_IN, "payee": customer.phone, "amount_minor": 100_000}
        assert not (
            await town.leader().pay(town.new_id(), **signed_by(agent), **deposit)
        ).status  # its float is low now


def pages_of(town: Town, **wanted: Any) -> Iterator[Page]:  # noqa: F811
    store, page = town.node.store, Page(1, 0)
    reader, last = FeedReader(store, town.leader().view), store.applied_position
    while page.position <= last:
        options = {"payments": True, "transfers": False, "notices": True} | wanted
        yield (page := reader.read(page.position, page.offset, last, **options))


def events_of(town: Town, **wanted: Any) -> list[feed_pb2.Event]:  # noqa: F811
    return [event for page in pages_of(town, **wanted) for event in page.events]


async def test_by_column_each_event_is_what_it_is_record_by_record(town: Town, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    await pay_in_every_way(town)
    singly, payment = set(), SingleEvents.payment

    def noting(self, opened, offset):
        singly.add((opened.batch.position, offset))
        return payment(self, opened, offset)

    monkeypatch.setattr(SingleEvents, "payment", noting)
    quick = events_of(town, transfers=True)
    made = [
        one
        for one in quick
        if one.payment.outcome.position == one.position and (one.position, one.offset) not in singly
    ]
    monkeypatch.setattr(vectorised_events, "are_ordinary_transfers", lambda outcomes: np.zeros(len(outcomes), bool))
    for one, slow in zip(quick, events_of(town, transfers=True), strict=True):
        assert one == slow
    assert {KINDS[one.payment.payment.kind].kind.name for one in made} == {
        "SEND_MONEY", "PAY_TILL", "PAY_BILL", "BUY_AIRTIME", "CASH_IN", "CASH_OUT", "AGENT_FLOAT", "MERCHANT_PAYOUT",
        "BULK_PAYOUT", "OVERDRAFT_REPAYMENT", "PAY_REQUEST", "SAVE", "WITHDRAW_SAVINGS", "LOCK_SAVINGS",
    }  # fmt: skip


async def test_refusals_built_together_equal_those_built_singly(town, monkeypatch):  # noqa: F811
    await pay_in_every_way(town)
    statuses, refused = set(), vectorised_events.PaymentColumns.refused

    def noting(self):
        statuses.update((event := refused(self))["outcome"]["status_name"])
        return event

    def read(together_min, wanted):
        monkeypatch.setattr("node.outputs.feed.events.REFUSALS_TOGETHER_MIN", together_min)
        return [page.content for page in pages_of(town, **wanted)]

    payer, payee = town.parties([CUSTOMER, CUSTOMER], shillings=1_500)
    send = {**signed_by(payer), "kind": PaymentKind.SEND_MONEY, "payee": payee.phone, "amount_minor": 20_000}
    for change in (
        {}, {"refuse_repeat": True}, {"pin": "9173"}, {"amount_minor": 150_000}, {"amount_minor": 2**62},
        {"amount_minor": -1}, {"quoted_fee_minor": 0}, {"payee": payer.phone}, {"reference": "a\0b"},
        {"kind": PaymentKind.PAY_TILL, "payee": "1"}, {"kind": PaymentKind.BUY_AIRTIME, "payee": "é" * 5},
    ):  # fmt: skip
        await town.leader().pay(town.new_id(), **send | change)
    monkeypatch.setattr(vectorised_events.PaymentColumns, "refused", noting)
    for wanted in ({}, {"brief": True}, {"all_brief": True}, {"in_columns": True, "shard": Shard(1, 2)}):
        for together, singly in zip(read(1, wanted), read(PAGE + 1, wanted), strict=True):
            assert together == singly
    assert statuses >= {"insufficient_funds", "payee_not_found", "pin_wrong", "refused_by_fraud_check"}


def sent_by(town: Town, index: int, count: int, style: Style) -> list[Sms]:  # noqa: F811
    """As the outbox of this shard reads the feed."""
    source, texts = Source(None, WORDS_OF, style, ShardAssignment(index, count)), []
    for page in pages_of(town, shard=Shard(index, count), in_columns=True):
        assert len(page.events) + len(page.content.plain.position) <= PAGE
        assert not any(event.payment.HasField("payer_can_send_today_minor") for event in page.events)
        texts += source.messages_of(page.content)
    return texts


async def test_texts_from_columns_are_those_from_events(town: Town) -> None:  # noqa: F811
    await pay_in_every_way(town)
    events = events_of(town)
    assert any(event.payment.HasField("payer_can_send_today_minor") for event in events)
    brands = "K", "So long a brand that the full ending makes a second part of most texts"
    for brand, language in product(brands, WORDS_OF):
        style = Style(brand=brand, default_language=language)
        assert sent_by(town, 0, 1, style) == [
            sms for one in events for sms in messages_of(one, SmsFormatters(WORDS_OF, style))
        ]


@pytest.mark.parametrize("count", [3, 7])
async def test_each_text_is_one_shard_s_and_all_of_a_phone_the_same_one_s(town: Town, count: int) -> None:  # noqa: F811
    await pay_in_every_way(town)
    assert len(events_of(town, shard=Shard(0, count))) < len(events_of(town))
    found = [(sms, index) for index in range(count) for sms in sent_by(town, index, count, STYLE)]
    assert Counter(sms for sms, _ in found) == Counter(sent_by(town, 0, 1, STYLE))
    with_account = {(sms.msisdn, index) for sms, index in found if "show this SMS to an agent" not in sms.text}
    assert len(with_account) == len(dict(with_account))


def test_so_many_shards() -> None:
    assert SHARDS_MAX == OUTBOX_SHARDS_MAX
    assert shard_of(feed_pb2.Shard()) == WHOLE
    last = Shard(OUTBOX_SHARDS_MAX - 1, OUTBOX_SHARDS_MAX)
    assert shard_of(last.message()) == Shard.of_key(last.key("holder")) == last
    for index, count in ((0, OUTBOX_SHARDS_MAX + 1), (2, 2), (1, 0)):
        with pytest.raises(InvalidRequestError, match="shard: the index"):
            shard_of(feed_pb2.Shard(index=index, count=count))
