"""The leader's side of the outboxes' lease, by a clock that the test moves."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from kibubu.feed.v1.feed_pb2 import HoldLeaseRequest, HoldLeaseResponse, OutboxProgress, Shard

from kibubu_client import InvalidRequestError, KibubuError
from node.outputs.feed.outbox_lease import PROGRESS_KEY, SMS_OUTBOX, StoredProgress
from node.service.limits import FEED_EVENTS_IN_PAGE_MAX, OUTBOX_LEASE_S, OUTBOX_WAITING_MAX
from tests.service.books import Books, open_books
from ussd_edge.sms.limits import WAITING_MAX

pytestmark = pytest.mark.timeout(300)
Ask = Callable[..., Awaitable[HoldLeaseResponse]]
A, B = b"a" * 16, b"b" * 16


@pytest.fixture
async def books(tmp_path: Path) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        yield made


@pytest.fixture
async def ask(books: Books) -> AsyncIterator[Ask]:
    """A holds the lease."""
    async with books.client("outbox") as client:

        async def call(holder: bytes, deadline_s: float = 30, **fields: Any) -> HoldLeaseResponse:
            return await client.hold_outbox_lease(HoldLeaseRequest(holder_id=holder, **fields), deadline_s)

        assert not (await call(B, takes=True)).lease_ms, "a new outbox leaves the first lease to an old one"
        assert (await call(A, takes=True, has_begun=True)).lease_ms
        yield call


async def test_it_passes_after_its_time_and_a_new_leader_counts_anew(books: Books, ask: Ask) -> None:
    books.monotonic_s += OUTBOX_LEASE_S
    books.node.term += 1
    for passed_s, is_given in ((0, False), (OUTBOX_LEASE_S - 0.5, False), (0.5, True)):
        books.monotonic_s += passed_s
        assert bool((await ask(B, takes=True)).lease_ms) == is_given


async def test_every_leader_names_the_first_request_as_the_start(books: Books, ask: Ask) -> None:
    first_request = books.node.store.applied_position - 1  # A's lease followed it.
    await ask(A, gives_up=True)
    books.node.term += 1
    assert (await ask(B, takes=True)).start_position == first_request


async def test_a_cluster_with_leases_of_an_older_release_gets_no_start(books: Books) -> None:
    books.node.command(put_document=SMS_OUTBOX.put("holder", b"", author="sms").put_document)
    async with books.client("outbox") as client:
        taken = await client.hold_outbox_lease(HoldLeaseRequest(holder_id=A, takes=True), 30)
    assert taken.lease_ms
    assert not taken.start_position


async def test_neither_a_late_call_nor_a_former_holder_changes_the_progress(books: Books, ask: Ask) -> None:
    await ask(A, sequence=5, progress=OutboxProgress(next_position=50))
    with pytest.raises(KibubuError):
        await ask(A, 0.2, sequence=4, progress=OutboxProgress(next_position=40))
    await ask(A, sequence=6, gives_up=True)
    assert not (await ask(A, sequence=7, progress=OutboxProgress(next_position=70))).lease_ms
    assert (await ask(B, takes=True)).progress.next_position == 50


async def test_nothing_is_renewed_while_a_take_over_is_on_its_way(books: Books, ask: Ask) -> None:
    books.monotonic_s += OUTBOX_LEASE_S
    books.node.immediate = False
    taking = asyncio.ensure_future(ask(B, takes=True))
    await books.node.until_waiting()
    taking.cancel()
    with pytest.raises(KibubuError):
        await ask(A, 0.2)
    books.node.apply_next()
    assert not (await ask(A)).lease_ms


async def test_texts_that_wait_long_are_not_written_again_and_again(books: Books, ask: Ask) -> None:
    choose, waiting = random.Random(1), {f"{number}.0.payer" for number in range(1_000)}
    for position in range(1_000, 1_100):
        waiting ^= {choose.choice(sorted(waiting)), f"{position}.0.payee"}
        await ask(A, progress=OutboxProgress(next_position=position + 1, waiting_ids=waiting))
        of_a_new_leader = StoredProgress(books.node.store).read()
        assert (of_a_new_leader.next_position, set(of_a_new_leader.waiting_ids)) == (position + 1, waiting)
    written = sum(len(one.body) for one in books.node.store.document_versions(SMS_OUTBOX.name, PROGRESS_KEY, limit=200))
    assert 2 < written / len(str(waiting)) < 4


async def test_the_most_texts_fit_and_bad_requests_change_nothing(books: Books, ask: Ask) -> None:
    assert WAITING_MAX + 2 * FEED_EVENTS_IN_PAGE_MAX <= OUTBOX_WAITING_MAX
    ids = [f"{(1 << 47) - number}.16000.payer" for number in range(OUTBOX_WAITING_MAX + 1)]
    await ask(A, progress=OutboxProgress(waiting_ids=ids[1:]))
    for wrong, rule in ((ids, "must have at most"), (["0712000001"], "each ID must have")):
        with pytest.raises(InvalidRequestError, match=f"waiting_ids: {rule}"):
            await ask(A, progress=OutboxProgress(waiting_ids=wrong))
    async with books.client("edge") as edge:
        with pytest.raises(InvalidRequestError, match="may not call"):
            await edge.hold_outbox_lease(HoldLeaseRequest(holder_id=A, gives_up=True), 30)
    assert set((await ask(A, takes=True)).progress.waiting_ids) == set(ids[1:])


async def test_whose_lease_has_passed_to_another_count_renews_it_no_more(books: Books, ask: Ask) -> None:
    await ask(A, progress=OutboxProgress(next_position=50))
    second = Shard(index=1, count=2)
    assert not (await ask(B, takes=True, shard=second)).lease_ms
    books.monotonic_s += OUTBOX_LEASE_S
    assert list((await ask(B, takes=True, shard=second)).of_other_counts) == [Shard(count=1)]
    assert not (await ask(A, progress=OutboxProgress(next_position=70))).lease_ms
    for waiting, others in ((["50.0.payer"], 1), (["51.0.payer"], 0)):
        await ask(B, shard=second, progress=OutboxProgress(next_position=60, waiting_ids=waiting))
        assert len((await ask(B, takes=True, shard=second)).of_other_counts) == others
