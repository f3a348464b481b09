"""A new delivery is sent before it is stored, and is neither lost nor sent twice by one leader."""

from __future__ import annotations

import asyncio
from unittest import mock

import pytest
from kibubu.business.v1 import callbacks_pb2 as pb

from node.outputs.callbacks import deliveries, dispatch, limits, records
from node.outputs.callbacks.causes import Causes
from node.service.rpc.errors import NotAppliedError
from node.service.supervision import RESTART_S, Jobs
from node.storage.archive.catalog import ArchiveError
from tests.service.outputs.callbacks.office import Office


@pytest.fixture(autouse=True)
def _no_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HOLD_S", 3_600)


async def stored(office: Office) -> tuple[int, int, int]:
    """Return the numbers of stored deliveries, pending deliveries and queues."""
    await office.callbacks.dispatch().writer.flush()
    outbox = records.OUTBOX.read_or_empty(office.store, "shop")
    return outbox.deliveries, outbox.pending, len(outbox.spans)


async def test_quick_deliveries_are_written_once_in_one_entry_and_can_be_read_at_once(office: Office) -> None:
    for _ in range(3):
        office.end_operations()
        await office.report(office.claim_at_once())
    position = office.store.applied_position
    assert await stored(office) == (0, 0, 0)
    found = await office.call("GetDelivery", number=3)
    assert (found.delivery.state, [one.status for one in found.attempts]) == (pb.DELIVERY_STATE_DELIVERED, [200])
    assert (await stored(office), office.store.applied_position) == ((3, 0, 0), position + 1)
    assert records.DELIVERY.version(office.store, records.delivery_key("shop", 3)) == 1


@pytest.mark.parametrize("step", ["catch_up", "claim"])
@pytest.mark.parametrize("is_reported", [False, True])
async def test_delivery_stored_during_its_attempt_is_repeated_only_if_the_lease_expires(
    office: Office, step: str, is_reported: bool
) -> None:
    office.end_operations()
    first = office.claim_at_once()
    assert not await getattr(office, step)()
    if is_reported:
        await office.report(first)
    office.pass_time(limits.LEASE_S)
    assert [one.event for one in await office.drain()] == ([] if is_reported else [first[0].event])
    assert await stored(office) == (1, 0, 0)
    assert not office.callbacks.dispatch().schedule.sent_early


async def test_new_leader_sends_held_deliveries_again_and_ignores_their_old_tickets(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dispatch, "UNMARKED_ENTRIES_MAX", 0)
    monkeypatch.setattr(limits, "HELD_REPORTS_MAX", 1)
    office.end_operations(3)
    office.end_operations(url="")
    first, second, third = office.claim_at_once()
    await office.report([first, third])
    await office.change_leader()
    assert [one.event for one in office.claim_at_once()] == [second.event, third.event]
    await office.report([first, second])
    assert await office.states() == [pb.DELIVERY_STATE_DELIVERED, *[pb.DELIVERY_STATE_PENDING] * 2]


async def test_leader_that_cannot_store_deliveries_for_a_while_repeats_none(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deliveries, "REFUSED_PAUSE_S", 0)
    office.end_operations()
    await office.report(office.claim_at_once())
    refusal = NotAppliedError("not every node has the new master key yet")
    with mock.patch.object(office.leader.admission, "submit", side_effect=refusal) as submit:
        storing = asyncio.create_task(office.catch_up())
        while submit.call_count < 3 and not storing.done():
            await asyncio.sleep(0)
        assert office.claim_at_once() == []
    await storing
    assert office.leader.view.cached(Jobs)["callbacks"].failures == submit.call_count
    assert await office.states() == [pb.DELIVERY_STATE_DELIVERED]


async def test_entry_that_cannot_be_read_delays_later_callbacks_and_repeats_none(office: Office) -> None:
    (earlier,), middle, (later,) = office.end_operations(), office.end_operations(2), office.end_operations()
    job, delivery_of = office.leader.view.cached(Jobs)["callbacks"], Causes._delivery

    def without_archive(causes, operation, *others):
        if operation.operation_id == middle[1]:
            raise ArchiveError("a file is missing")
        return delivery_of(causes, operation, *others)

    with mock.patch.object(Causes, "_delivery", without_archive):
        sent = office.claim_at_once()
        await office.report(sent)
        for failures in (1, 2):
            assert (await office.drain(), job.failures) == ([], failures)
            office.pass_time(RESTART_S)
    sent += await office.drain()
    assert [one.event.operation.operation_id for one in sent] == [earlier, *middle, later]


async def test_result_of_a_request_without_a_key_keeps_its_attempt_across_leaders(office: Office) -> None:
    office.end_operations(attempt_id=b"12345678")
    assert office.claim_at_once() == []
    assert await stored(office) == (1, 1, 1)
    parcels = office.claim_at_once()
    await office.change_leader()
    await office.report(parcels)
    assert await office.states() == [pb.DELIVERY_STATE_DELIVERED]


async def test_reading_deliveries_does_not_store_those_of_another_business(office: Office) -> None:
    office.end_operations()
    office.claim_at_once()
    await office.callbacks.dispatch().flush("other")
    assert await stored(office) == (0, 0, 0)


async def test_failed_first_attempt_is_stored_at_once_and_retried(office: Office) -> None:
    office.end_operations()
    await office.report(office.claim_at_once(), 500)
    assert (await stored(office), await office.claim()) == ((1, 1, 1), [])
    office.pass_time(limits.PAUSES_S[0])
    assert len(await office.drain()) == 1


async def test_held_delivery_is_not_sent_to_a_url_that_is_switched_off(office: Office) -> None:
    office.end_operations()
    await office.report(office.claim_at_once(), 410)
    office.end_operations()
    assert office.claim_at_once() == await office.claim() == []
    assert await office.states() == [pb.DELIVERY_STATE_SWITCHED_OFF] * 2


async def test_window_counts_held_deliveries_while_others_are_stored(
    office: Office, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HELD_REPORTS_MAX", 1)
    office.end_operations(limits.WINDOW_MIN)
    await office.report(office.claim_at_once()[:1])
    office.end_operations(limits.WINDOW_MIN)
    assert len(office.claim_at_once()) == 2  # the free place, and one that the success has earned


@pytest.mark.parametrize(("limit", "value"), [("HOLD_S", 0), ("HELD_MAX", 2)])
async def test_deliveries_are_stored_when_too_old_or_too_many(
    office: Office, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(limits, limit, value)
    for total in (2, 4):
        office.end_operations(2)
        office.callbacks.dispatch().poll()
        await asyncio.sleep(0.002)
        assert await stored(office) == (total, total, 1)
