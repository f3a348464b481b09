"""The CloudEvents of a real ledger's feed, for every kind of payment."""

import asyncio
import json
from collections import Counter
from contextlib import closing

import pytest
from kibubu.feed.v1 import feed_pb2

from cluster.publishing.publisher import EventWriter
from tests.console.index.watched import Watched
from tests.service.every_kind.test_every_kind import ROWS

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler


@pytest.fixture(scope="module")
def played(tmp_path_factory):
    async def play():
        for row in ROWS:
            await town.play(row.way, row.to if row.to in ("agent", "till", "paybill") else "customer")
        for circumstance in ("released", "refused", "expired", "raced", "again", "closed"):
            await town.play("send", "customer", circumstance)
        return await town.accounts(), town.events()

    town = Watched(tmp_path_factory.mktemp("town"))
    with closing(town.node.store):
        return asyncio.run(play())


def bodies(events, **options):
    return [one.body.decode() for event in events for one in EventWriter("/kibubu/1", **options).messages_of(event)]


def test_names_numbers_and_references_are_left_out_unless_they_are_asked_for(played):
    accounts, events = played
    people = [one for one in accounts if one.kind == 1]
    personal = [*(one.name for one in people), *(handle.value for one in people for handle in one.handles), "ACC 9"]
    usual, whole = "".join(bodies(events)), "".join(bodies(events, has_personal_data=True))
    assert [one for one in personal if one in usual] == []
    assert all(one in whole for one in (*personal[:1], people[0].handles[0].value, "ACC 9"))
    assert "secret" not in whole


def test_each_event_is_a_cloud_event_with_its_own_id(played):
    found = [json.loads(one) for one in bodies(played[1])]
    assert len({one["id"] for one in found}) == len(found)
    assert {(one["specversion"], one["source"], one["time"][-1]) for one in found} == {("1.0", "/kibubu/1", "Z")}
    assert all(one["subject"] == one["partitionkey"] == str(one["data"]["account"]) for one in found)
    assert {one["type"] for one in found} == {
        *(
            f"kibubu.payment.{one}"
            for one in ("done", "refused", "held", "released", "cancelled", "expired", "decided")
        ),
        *(f"kibubu.transfer.{one}" for one in ("posted", "reserved", "voided", "refused")),
    }
    assert not [one for one in found if str(one["data"].get("kind")).isdigit()]


def test_an_accounts_posted_transfers_add_up_to_its_balance(played):
    balances = Counter()
    for one in map(json.loads, bodies(played[1])):
        if one["type"] == "kibubu.transfer.posted":
            data = one["data"]
            balances[data["account"]] += data["amount_minor"] * (1 if data["side"] == "credit" else -1)
            assert balances[data["account"]] == data[f"{data['side']}_balance_minor"]
    assert balances == Counter({one.account_number: one.balance_minor for one in played[0]})


def test_an_erasure_is_published_under_its_account():
    event = feed_pb2.Event(position=9, offset=1, timestamp_ns=1, erasure={"account_number": 7})
    (found,) = map(json.loads, bodies([event]))
    assert (found["type"], found["subject"], found["id"]) == ("kibubu.account.erased", "7", "9-1-owner")
