"""At least once, whoever dies; growing pauses; and nobody waits for somebody else's receiver."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from unittest import mock

import pytest
from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1.operations_pb2 import STATE_PENDING

from node.outputs.callbacks import deliveries, dispatch, limits, records
from tests.service.outputs.callbacks.office import URL, Office

DEAD = "https://dead.example/paid"


async def test_an_ended_operation_is_sent_once_and_then_all_is_quiet(office: Office) -> None:
    office.end_operations(state=STATE_PENDING)
    office.end_operations(url="")
    (operation_id,) = office.end_operations(context=b"theirs")
    (parcel,) = await office.drain()
    assert (parcel.event.operation.operation_id, parcel.event.operation.context) == (operation_id, b"theirs")
    position = office.store.applied_position
    await office.change_leader()
    office.pass_time(86_400)
    assert await office.claim() == []
    assert office.store.applied_position == position


async def test_what_a_dead_edge_has_claimed_goes_to_another_and_counts_once(office: Office) -> None:
    office.end_operations()
    lost = await office.claim()
    office.pass_time(limits.LEASE_S - 1)
    assert await office.claim() == []
    office.pass_time(1)
    assert await office.claim() == lost
    await office.report(lost + lost, 500)
    assert (await office.call("GetDelivery", number=1)).delivery.attempts == 1


async def test_a_new_leader_takes_the_report_of_what_the_last_one_handed_out(office: Office) -> None:
    office.end_operations(2)
    first, second = await office.claim()
    await office.change_leader()
    await office.report([first])
    assert await office.drain() == [second]


@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_leader_that_dies_in_the_middle_of_an_entry_loses_and_doubles_nothing(
    office: Office, monkeypatch: pytest.MonkeyPatch, is_applied: bool
) -> None:
    monkeypatch.setattr(deliveries, "WRITE_BYTES_MAX", 2_000)
    monkeypatch.setattr(limits, "HOLD_S", 0)
    ids = office.end_operations(20)
    office.node.immediate = False
    office.callbacks.dispatch().poll()
    await office.node.until_waiting()
    office.node.lose_next(but_apply=is_applied)
    assert (0 < records.OUTBOX.read_or_empty(office.store, "shop").deliveries < len(ids)) == is_applied
    office.node.immediate = True
    await office.change_leader()
    assert [parcel.event.operation.operation_id for parcel in await office.drain()] == ids


@pytest.mark.parametrize("seed", range(4))
async def test_whatever_happens_in_whatever_order_all_arrive_and_the_queues_end_empty(
    office: Office, seed: int
) -> None:
    draw, ids, held, arrived = random.Random(seed), office.end_operations(), [], set()
    for _ in range(120):
        match draw.randrange(7):
            case 0:
                ids += office.end_operations(draw.randint(1, 9), f"https://h{draw.randrange(3)}.example/")
            case 1:
                held.append(office.claim_at_once(draw.randint(1, 9)))
            case 2:
                held.append(await office.claim(draw.randint(1, 9)))
            case 3 if held:
                parcels, status = held.pop(draw.randrange(len(held))), draw.choice((200, 500))
                await office.report(parcels, status)
                arrived |= {one.event.operation.operation_id for one in parcels if status == 200}
            case 4:
                await office.change_leader()
            case 5:
                await office.call("ResendDeliveries", number=draw.randint(1, len(ids)))
            case _:
                office.pass_time(draw.choice((1, 10, 100)))
    office.pass_time(max(limits.PAUSES_S))
    assert arrived | {one.event.operation.operation_id for one in await office.drain()} == set(ids)
    outbox = records.OUTBOX.read_or_empty(office.store, "shop")
    assert (outbox.deliveries, outbox.pending, list(outbox.spans)) == (len(ids), 0, [])


async def test_it_is_tried_for_three_days_with_growing_pauses(office: Office) -> None:
    assert list(limits.PAUSES_S) == sorted(set(limits.PAUSES_S))
    assert 72 <= sum(limits.PAUSES_S) / 3_600 < 73
    office.end_operations()
    (first,) = await office.drain(503)
    for pause_s in limits.PAUSES_S:
        office.pass_time(pause_s - 1)
        await office.change_leader()
        assert await office.claim() == []
        office.pass_time(1)
        assert [parcel.event for parcel in await office.drain(302)] == [first.event]
    assert await office.states() == [pb.DELIVERY_STATE_FAILED]
    assert [one.status for one in (await office.call("GetDelivery", number=1)).attempts] == [302] * 12 + [503]
    assert office.leader.metrics.registry.get_sample_value("kibubu_callbacks_ended_total", {"state": "failed"}) == 1


async def test_gone_switches_that_address_of_that_business_off_until_it_is_switched_on(office: Office) -> None:
    office.end_operations()
    await office.drain(410)
    office.end_operations()
    others = office.end_operations(url=URL + "/2") + office.end_operations(business="other")
    assert {one.event.operation.operation_id for one in await office.drain()} == set(others)
    assert "switch it on" in (await office.call("ResendDeliveries", number=2)).refusal.sentence
    assert (await office.call("SwitchAddressOn", url=URL + "/typo")).refusal.field == "url"
    await office.call("SwitchAddressOn", url=URL)
    assert (await office.call("ResendDeliveries", state=pb.DELIVERY_STATE_SWITCHED_OFF)).count == 2
    assert [one.ticket.number for one in await office.drain()] == [1, 2]


async def test_a_silent_receiver_holds_its_window_and_delays_nobody(office: Office) -> None:
    office.end_operations(100, DEAD)
    office.end_operations(3)
    parcels = await office.claim()
    assert Counter(one.event.url for one in parcels) == {DEAD: limits.WINDOW_MIN, URL: 3}
    await office.report([one for one in parcels if one.event.url == DEAD], duration_ms=limits.SLOW_MS + 1)
    office.end_operations()
    assert [one.event.url for one in await office.claim(room_for_slow=0)] == [URL]
    assert len(await office.claim()) == limits.WINDOW_MIN


async def test_a_quick_receiver_earns_a_window_and_a_business_has_a_limit(office: Office) -> None:
    async def all_that_it_gets(url: str) -> int:
        office.end_operations(2 * limits.WINDOW_MAX + 50, url)
        for _ in range(limits.WINDOW_MAX // limits.WINDOW_MIN):
            await office.report(await office.claim(limits.WINDOW_MIN))
        first = await office.claim()
        assert len(first) <= limits.CLAIM_PARCELS_MAX
        return len(first + await office.claim())

    assert await all_that_it_gets(URL) == limits.WINDOW_MAX
    assert await all_that_it_gets(DEAD) == limits.BUSINESS_IN_FLIGHT_MAX - limits.WINDOW_MAX


async def test_hosts_beyond_the_limit_share_a_queue(office: Office) -> None:
    for host in range(limits.RECEIVERS_MAX + 2):
        office.end_operations(url=f"https://h{host}.example/")
    assert len(await office.claim()) == limits.RECEIVERS_MAX + 2
    assert len(records.OUTBOX.read_or_empty(office.store, "shop").spans) == limits.RECEIVERS_MAX + 1


async def test_a_new_leader_reads_as_little_of_a_long_queue_as_of_a_short_one(office: Office) -> None:
    async def reads_after(count: int) -> int:
        office.end_operations(count, DEAD)
        await office.catch_up()
        with mock.patch.object(office.store, "document", wraps=office.store.document) as document:
            await office.change_leader()
            assert len(await office.claim()) == limits.WINDOW_MIN
        return document.call_count

    assert await reads_after(300) == await reads_after(3_000)
    (receiver,) = office.callbacks.dispatch().schedule.outbox("shop").receivers.values()
    assert len(receiver.queues[0].due) == limits.PAGE_DELIVERIES_MAX - limits.WINDOW_MIN
    assert office.leader.metrics.registry.get_sample_value("kibubu_callback_queue_length") == 3_300


async def test_the_log_is_read_no_faster_than_it_is_written(office: Office, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deliveries, "UNWRITTEN_CHANGES_MAX", 2)
    for _ in range(3):
        office.end_operations()
    await office.catch_up()
    assert records.OUTBOX.read_or_empty(office.store, "shop").deliveries == 2
    assert len(await office.drain()) == 3


async def test_a_long_run_without_callbacks_is_marked(office: Office, monkeypatch: pytest.MonkeyPatch) -> None:
    office.end_operations()
    await office.catch_up()  # its own entry is the first without a cause
    monkeypatch.setattr(dispatch, "UNMARKED_ENTRIES_MAX", 3)
    marks = []
    for _ in range(4):
        office.end_operations(url="")
        await office.catch_up()
        marks.append(len(office.store.document_versions(records.MARK.name, records.MARK_KEY)))
    assert marks == [1, 1, 2, 2]


def test_a_document_of_a_newer_format_is_not_guessed_at() -> None:
    with pytest.raises(ValueError, match="format 2 is that of a newer release"):
        records.DELIVERY.decode(b"\2")


async def test_a_receiver_keeps_the_window_that_it_has_used_when_its_queue_empties(office: Office) -> None:
    for _ in range(3 * limits.WINDOW_MIN):  # successes one at a time say nothing about many at once
        office.end_operations()
        await office.drain()
    for window in (limits.WINDOW_MIN, 2 * limits.WINDOW_MIN):
        office.end_operations(window + 1)
        parcels = await office.claim()
        assert len(parcels) == window
        await office.report(parcels)
        assert len(await office.drain()) == 1


async def test_a_report_of_success_shares_the_log_entry_of_the_next_deliveries(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deliveries, "LINGER_S", 3_600)
    office.end_operations()
    reporting = asyncio.create_task(office.report(await office.claim()))
    position = office.store.applied_position
    for _ in range(10):
        await asyncio.sleep(0)
    assert office.store.applied_position == position
    office.end_operations()
    await office.catch_up()
    await reporting
    assert office.store.applied_position == position + 2  # the operation, and one entry for both deliveries
    assert sorted(await office.states()) == sorted([pb.DELIVERY_STATE_DELIVERED, pb.DELIVERY_STATE_PENDING])
