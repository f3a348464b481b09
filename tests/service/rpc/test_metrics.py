"""What an operator's alerts look at: whose fault a refusal is, which queue refused, what is held and what is full."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import numpy as np
import pytest
from kibubu.payments.v1 import payments_pb2, payments_pb2_grpc
from prometheus_client import CollectorRegistry

from node.ledger.entry import encode_entry
from node.ledger.records import TRANSFER, TransferFlag
from node.ledger.statuses import PinVerdict, TransferCode
from node.payments.tariffs import DatedTariffs
from node.service.payments.pipeline import PaymentsHealth
from node.service.rpc.metrics import EngineCollector, StorageCollector
from node.storage.backup import take
from node.storage.books.ledger_store import StoreConfig
from node.storage.disk.free_space import FreeBytes, SpaceLevel
from node.storage.disk.host import SYSTEM_HOST
from node.storage.manifest import LAST_BACKUP, read_mark
from node.storage.tariff_files import load_tariffs
from tests.service.books import Books, open_books
from tests.service.leader import SENT, Leader
from tests.service.one_node import PIN, START_NS, OneNode, raw

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler


@pytest.fixture
async def books(tmp_path: Path) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        yield made


async def test_an_answer_is_counted_by_whose_fault_it_is(books: Books, monkeypatch: pytest.MonkeyPatch) -> None:
    registry = books.pipeline._metrics.registry

    def told(fault: str) -> float | None:
        return registry.get_sample_value("kibubu_payment_answers_total", {"fault": fault})

    assert [told(fault) for fault in ("nobody", "customer", "operator")] == [0, 0, 0]  # there before they are needed
    async with books.stub(payments_pb2_grpc.PaymentsServiceStub, "edge-1", "edge") as stub:

        async def pay(number: int, pin: str = PIN, **changes: Any) -> str:
            payment = payments_pb2.Payment(payment_id=raw(number), **(SENT | changes))
            answer = await stub.MakePayment(payments_pb2.MakePaymentRequest(payment=payment, pin=pin), timeout=30)
            return str(answer.outcome.status_name)

        assert await pay(1) == "ok"
        assert await pay(2, pin="1357") == "pin_wrong"
        assert await pay(3, currency="TZS") == "currency_differs"
        assert [told(fault) for fault in ("nobody", "customer", "operator")] == [1, 1, 1]
        monkeypatch.setattr("node.service.payments.pipeline.QUEUED_PAYMENTS_MAX", 0)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await pay(4)
        assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert told("operator") == 2
    assert registry.get_sample_value("kibubu_queue_refusals_total", {"queue": "payments"}) == 1


def reserved(node: OneNode, number: int, payer: int, timeout_s: int, code: int = TransferCode.PRINCIPAL) -> None:
    record = np.zeros(1, TRANSFER)
    fields = {
        "id_lo": number, "id_hi": 7, "debit_account": payer, "credit_account": payer + 1, "amount_minor": 1,
        "ledger": 404, "code": code, "flags": TransferFlag.PENDING, "timeout_s": timeout_s,
    }  # fmt: skip
    for name, value in fields.items():
        record[name] = value
    assert int(node.write(encode_entry(START_NS, transfers=record.tobytes())).replies["status"][0]) == 0


def test_what_waits_for_an_analyst_and_for_room_is_told(node: OneNode, tmp_path: Path) -> None:
    payer = node.people()["wanjiku"]
    reserved(node, 1, payer, 3_600)
    reserved(node, 2, payer, 86_400)
    reserved(node, 3, payer, 0)  # may be stopped by its payer: no analyst's
    reserved(node, 4, payer, 3_600, TransferCode.VOUCHER)
    registry = CollectorRegistry()
    queues = {"transfers": (5, 64), "commands": (2, 16), "scoring": (1, 64), "payments": (3, 8)}
    ending_by_ns = START_NS + 6 * 3_600 * 10**9
    held = lambda: node.store.count_held((TransferCode.PRINCIPAL,), ending_by_ns)  # noqa: E731
    registry.register(EngineCollector(node.status, lambda: 0.0, dict, lambda: 0, lambda: queues, held))
    room = SimpleNamespace(free=FreeBytes(7, 8, 9), room=SpaceLevel.LOW)
    registry.register(StorageCollector(room, tmp_path))  # type: ignore[arg-type]
    value = registry.get_sample_value
    assert (value("kibubu_held_transfers"), value("kibubu_held_ending_transfers")) == (2, 1)
    assert (value("kibubu_queue_length"), value("kibubu_payment_queue_length")) == (8, 3)
    assert value("kibubu_queue_entries", {"queue": "payments"}) == 3
    assert value("kibubu_queue_limit_entries", {"queue": "payments"}) == 8
    assert value("kibubu_storage_free_bytes", {"where": "map"}) == 8
    assert (value("kibubu_storage_room"), value("kibubu_raft_voter")) == (1, 1)
    assert value("kibubu_backup_timestamp_seconds") == 0


def test_a_backup_is_remembered_where_it_was_taken(tmp_path: Path) -> None:
    data = tmp_path / "data"
    made = OneNode(data / "ledger")
    made.people()
    made.store.close()
    SYSTEM_HOST.own_folder(data / "raft")  # as a node that runs
    take(data, tmp_path / "backup", StoreConfig("test", "n1", map_bytes=1 << 28))
    assert read_mark(data / LAST_BACKUP).time_s == START_NS // 10**9  # the ledger's time, not that of the copying


async def test_one_look_says_whether_payments_succeed(node: OneNode) -> None:
    node.people()
    leader, room = Leader(node), SimpleNamespace(room=SpaceLevel.OK, shortage="")
    fraud = SimpleNamespace(answers=True)
    tariffs = load_tariffs()
    is_ready = [True]

    def look(now_ns: int = START_NS) -> str:
        parts: Any = (lambda: is_ready[0], room, leader.pipeline, tariffs, fraud, lambda: now_ns)
        return PaymentsHealth(*parts)()

    assert look() == "taken"
    fraud.answers = False
    assert look().startswith("taken, but the fraud sidecar does not answer")
    assert look(now_ns=0) == "refused, no tariff is in force: load one with `kibubu tariff load`"
    for number in range(1, 3):
        assert (await leader.pay(number, pin="1357")).status_name == "pin_wrong"
    assert (
        list(leader.pipeline.processor.last_pins) == [PinVerdict.WRONG] * 2
    )  # two mistakes are no sign of a wrong key
    assert look().startswith("taken")
    leader.pipeline.processor.last_pins.extend([PinVerdict.WRONG] * 40)
    assert look().startswith("refused for the most part, 42 of the last 64 PINs were wrong")
    room.room, room.shortage = SpaceLevel.LOW, "the disk of data_dir is nearly full"
    assert look() == "refused, the disk of data_dir is nearly full"
    is_ready[0] = False
    assert look() == "refused, this node is not the leader"
    tariffs = DatedTariffs.of([])
    is_ready[0], room.room = True, SpaceLevel.OK
    assert look().startswith("refused, no tariff")
