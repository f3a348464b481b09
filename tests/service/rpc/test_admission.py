"""Group commit: who shares an entry with whom, what each caller gets back, and what is refused at once."""

from __future__ import annotations

import asyncio

import numpy as np
import pytest
from kibubu.raft.v1.raft_pb2 import Command
from prometheus_client import CollectorRegistry

from node.consensus.contract import ProposalStatus
from node.ledger.records import PAYMENT, TRANSFER, TransferFlag
from node.service.limits import (
    AWAITING_BYTES_MAX,
    CROWD_ENTRIES,
    CROWD_MIN,
    ENTRIES_IN_FLIGHT_MAX,
    PAYMENTS_AWAITED_MIN,
    QUEUED_TRANSFERS_MAX,
    SMALL_ENTRIES_IN_FLIGHT_MAX,
    SMALL_ENTRY_MAX,
    TINY_ENTRY_MAX,
)
from node.service.rpc import admission as admission_module
from node.service.rpc.admission import Admission, Applied
from node.service.rpc.errors import NotAppliedError, NotLeaderError, QueueFullError, UnknownOutcomeError
from node.service.rpc.metrics import NodeMetrics
from tests.service.hand_driven import HandDriven


def packed(*references: int, linked_last: bool = False) -> bytes:
    records = np.zeros(len(references), dtype=TRANSFER)
    records["reference"] = references
    if linked_last:
        records["flags"][-1] = TransferFlag.LINKED
    return records.tobytes()


@pytest.fixture
async def engine() -> HandDriven:
    return HandDriven()


@pytest.fixture
async def admission(engine: HandDriven) -> Admission:
    return Admission(
        engine, NodeMetrics(CollectorRegistry()), leader_address=lambda: "127.0.0.1:1", time_ns=lambda: 7_000
    )


async def settle() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


async def test_callers_that_come_together_share_one_entry(engine: HandDriven, admission: Admission) -> None:
    calls = [asyncio.ensure_future(admission.submit(transfers=packed(n, n + 100))) for n in range(3)]
    await settle()
    assert len(engine.proposals) == 1
    entry = engine.apply()
    assert entry.transfers["reference"].tolist() == [0, 100, 1, 101, 2, 102]
    shares: list[Applied] = await asyncio.gather(*calls)
    assert [share.replies["debit_balance_minor"].tolist() for share in shares] == [[0, 100], [1, 101], [2, 102]]
    assert [share.replies["offset"].tolist() for share in shares] == [[0, 1], [2, 3], [4, 5]]
    assert admission.queue_length == 0


async def test_an_open_chain_never_swallows_the_next_callers_transfers(
    engine: HandDriven, admission: Admission
) -> None:
    calls = [
        asyncio.ensure_future(admission.submit(transfers=packed(1, linked_last=True))),
        asyncio.ensure_future(admission.submit(transfers=packed(2))),
    ]
    await settle()
    assert [entry.transfers["reference"].tolist() for entry, _ in engine.proposals] == [[1], [2]]
    engine.apply()
    engine.apply()
    await asyncio.gather(*calls)


@pytest.mark.parametrize(
    ("transfers", "in_flight_max"), [(1, SMALL_ENTRIES_IN_FLIGHT_MAX), (SMALL_ENTRY_MAX + 1, ENTRIES_IN_FLIGHT_MAX)]
)
async def test_entries_are_pipelined_and_the_rest_gathers(
    engine: HandDriven, admission: Admission, transfers: int, in_flight_max: int
) -> None:
    calls = []
    for n in range(in_flight_max + 3):
        calls.append(asyncio.ensure_future(admission.submit(transfers=packed(*[n] * transfers))))
        await settle()
    assert len(engine.proposals) == in_flight_max
    engine.apply()
    await settle()
    gathered = engine.proposals[-1][0].transfers["reference"][::transfers].tolist()
    assert gathered == [in_flight_max, in_flight_max + 1, in_flight_max + 2]
    while engine.proposals:
        engine.apply()
        await settle()
    await asyncio.gather(*calls)


async def test_few_callers_of_a_crowd_wait_for_the_rest_of_it(
    engine: HandDriven, admission: Admission, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission_module, "LINGER_MIN_S", 3_600)
    monkeypatch.setattr(admission_module, "LINGER_MAX_S", 3_600)
    crowd = [asyncio.ensure_future(admission.submit(transfers=packed(n))) for n in range(CROWD_MIN)]
    await settle()
    first = asyncio.ensure_future(admission.submit(transfers=packed(100)))
    await settle()
    assert len(engine.proposals) == 1, "a round of its own, while one is on its way"
    rest = asyncio.ensure_future(admission.submit(transfers=packed(*range(101, 101 + TINY_ENTRY_MAX))))
    await settle()
    assert len(engine.proposals) == 2, "all of them are worth a round"
    engine.apply()
    engine.apply()
    await asyncio.gather(*crowd, first, rest)


async def test_a_crowd_that_is_here_again_waits_for_nobody(
    engine: HandDriven, admission: Admission, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(admission_module, "LINGER_MIN_S", 3_600)
    monkeypatch.setattr(admission_module, "LINGER_MAX_S", 3_600)
    first = [asyncio.ensure_future(admission.submit(transfers=packed(n))) for n in range(CROWD_MIN)]
    await settle()
    engine.apply()
    await asyncio.gather(*first)
    crowd = [asyncio.ensure_future(admission.submit(transfers=packed(n))) for n in range(CROWD_MIN - 1)]
    await settle()
    assert not engine.proposals, "the last of the crowd is waited for"
    crowd.append(asyncio.ensure_future(admission.submit(transfers=packed(100))))
    await settle()
    assert len(engine.apply().transfers) == CROWD_MIN
    await asyncio.gather(*crowd)


@pytest.mark.parametrize("callers", [CROWD_MIN, TINY_ENTRY_MAX])
async def test_who_comes_alone_after_a_crowd_waits_a_few_times_only(
    engine: HandDriven, admission: Admission, callers: int
) -> None:
    crowd = [asyncio.ensure_future(admission.submit(transfers=packed(n))) for n in range(callers)]
    await settle()
    engine.apply()
    await asyncio.gather(*crowd)
    waited = 0
    for n in range(CROWD_ENTRIES + 2):
        alone = asyncio.ensure_future(admission.submit(transfers=packed(n)))
        await asyncio.sleep(0)  # On a busy machine, a longer pause could outlast the timer.
        waited += admission._lingering is not None
        async with asyncio.timeout(30):
            while not engine.proposals:
                await asyncio.sleep(0)
        engine.apply()
        await alone
    assert waited == CROWD_ENTRIES


WRITE = {"commands": [Command(put_document={"kind": "note", "key": "1"})], "may_wait": True}
PAYMENTS = {"payments": np.zeros(PAYMENTS_AWAITED_MIN, PAYMENT).tobytes()}


@pytest.fixture
def busy(admission: Admission, monkeypatch: pytest.MonkeyPatch) -> Admission:
    monkeypatch.setattr(admission_module, "PAYMENTS_AWAITED_S", 3_600)
    admission.undecided_payments = lambda: PAYMENTS_AWAITED_MIN
    return admission


async def submitted(admission: Admission, *submissions: dict) -> list[asyncio.Future[Applied]]:
    calls = []
    for one in submissions:
        calls.append(asyncio.ensure_future(admission.submit(**one)))
        await settle()
    return calls


async def apply_all(engine: HandDriven, calls: list[asyncio.Future[Applied]]) -> None:
    async with asyncio.timeout(30):
        while not all(one.done() for one in calls):
            await asyncio.sleep(0)
            if engine.proposals:
                engine.apply()
    await asyncio.gather(*calls)


@pytest.mark.parametrize(
    "urgent",
    [
        PAYMENTS,
        {"transfers": packed(1)},
        {},
        WRITE | {"may_wait": False},
        WRITE | {"commands": [Command(block_account={"account_number": 7})]},
        WRITE | {"commands": [Command(put_document={"kind": "note", "key": "2", "body": bytes(AWAITING_BYTES_MAX)})]},
    ],
    ids=["payments", "transfers", "barrier", "staff", "block", "large"],
)
async def test_a_record_write_waits_for_coming_payments_or_anything_urgent(
    engine: HandDriven, busy: Admission, urgent: dict
) -> None:
    calls = await submitted(busy, WRITE, WRITE)
    assert not engine.proposals
    calls += await submitted(busy, urgent)
    assert (len(engine.proposals), busy.queue_length) == (1, 0)
    await apply_all(engine, calls)


async def test_a_record_write_does_not_wait_for_payments_that_are_proposed(engine: HandDriven, busy: Admission) -> None:
    calls = await submitted(busy, PAYMENTS, WRITE)
    assert len(engine.proposals) == 2
    await apply_all(engine, calls)


async def test_a_record_write_does_not_wait_for_few_payments(engine: HandDriven, busy: Admission) -> None:
    busy.undecided_payments = lambda: PAYMENTS_AWAITED_MIN - 1
    calls = await submitted(busy, WRITE)
    assert len(engine.proposals) == 1
    await apply_all(engine, calls)


async def test_a_record_write_is_proposed_if_the_payments_never_come(engine: HandDriven, admission: Admission) -> None:
    admission.undecided_payments = lambda: PAYMENTS_AWAITED_MIN
    await apply_all(engine, await submitted(admission, WRITE))
    assert engine.position == 1


async def test_a_transfer_that_waits_for_a_crowd_does_not_wait_for_payments(
    engine: HandDriven, busy: Admission
) -> None:
    await apply_all(engine, [asyncio.ensure_future(busy.submit(transfers=packed(n))) for n in range(CROWD_MIN)])
    await apply_all(engine, await submitted(busy, WRITE, {"transfers": packed(1)}))
    assert engine.position == 2


async def test_a_crowd_that_does_not_come_again_is_waited_for_only_a_moment(
    engine: HandDriven, admission: Admission
) -> None:
    crowd = [asyncio.ensure_future(admission.submit(transfers=packed(n))) for n in range(CROWD_MIN)]
    await settle()
    engine.apply()
    await asyncio.gather(*crowd)
    alone = asyncio.ensure_future(admission.submit(transfers=packed(100)))
    async with asyncio.timeout(30):
        while not engine.proposals:
            await asyncio.sleep(0)
    engine.apply()
    await alone


async def test_first_leg_offsets_move_with_the_transfers(engine: HandDriven, admission: Admission) -> None:
    payment = np.zeros(1, dtype=PAYMENT)
    payment["legs"] = 2
    calls = [
        asyncio.ensure_future(admission.submit(transfers=packed(1, 2, 3))),
        asyncio.ensure_future(admission.submit(payments=payment.tobytes(), transfers=packed(4, 5))),
    ]
    await settle()
    entry = engine.apply()
    assert entry.payments["first_transfer"].tolist() == [3]
    await asyncio.gather(*calls)


@pytest.mark.parametrize(
    ("status", "error"),
    [
        (ProposalStatus.REFUSED_NOT_LEADER, NotLeaderError),
        (ProposalStatus.REFUSED_STOPPING, NotLeaderError),
        (ProposalStatus.DISCARDED, NotLeaderError),
        (ProposalStatus.REFUSED_QUEUE_FULL, QueueFullError),
        (ProposalStatus.REFUSED_NO_ROOM, QueueFullError),
        (ProposalStatus.UNKNOWN, UnknownOutcomeError),
    ],
)
async def test_an_outcome_says_whether_it_surely_did_not_happen(
    engine: HandDriven, admission: Admission, status: ProposalStatus, error: type[Exception]
) -> None:
    call = asyncio.ensure_future(admission.submit(transfers=packed(1)))
    await settle()
    engine.end(status)
    with pytest.raises(error) as caught:
        await call
    assert type(caught.value) is error
    if isinstance(caught.value, NotAppliedError):
        assert dict(caught.value.trailing_metadata())["kibubu-leader-address"] == "127.0.0.1:1"


async def test_a_full_queue_refuses_at_once_and_changes_nothing(engine: HandDriven, admission: Admission) -> None:
    batch = packed(*range(8_190))
    calls = []
    for _ in range(ENTRIES_IN_FLIGHT_MAX):
        calls.append(asyncio.ensure_future(admission.submit(transfers=batch)))
        await settle()
    more = range(QUEUED_TRANSFERS_MAX // 8_190)
    calls.extend(asyncio.ensure_future(admission.submit(transfers=batch)) for _ in more)
    await settle()
    before = admission.queue_length
    with pytest.raises(QueueFullError):
        await admission.submit(transfers=batch)
    assert admission.queue_length == before
    while engine.proposals:
        engine.apply()
        await settle()
    assert len(await asyncio.gather(*calls)) == len(calls)
    assert admission.queue_length == 0


async def test_a_caller_who_gave_up_before_admission_is_not_proposed(engine: HandDriven, admission: Admission) -> None:
    kept = []
    for n in range(ENTRIES_IN_FLIGHT_MAX):
        kept.append(asyncio.ensure_future(admission.submit(transfers=packed(n))))
        await settle()
    gone = asyncio.ensure_future(admission.submit(transfers=packed(99)))
    await settle()
    gone.cancel()
    await settle()
    while engine.proposals:
        assert 99 not in engine.apply().transfers["reference"].tolist()
        await settle()
    await asyncio.gather(*kept)
    assert admission.queue_length == 0
