"""The outbox on a real feed: every text once taken in, retried until it is sent, and what a crash between any two steps
leaves; the gateway is the only thing that a test plays."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import stat
from collections.abc import AsyncIterator, Callable
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import DEFAULT, patch

import pytest
from kibubu.raft.v1 import raft_pb2
from prometheus_client import CollectorRegistry

from kibubu_client import InvalidRequestError
from tests.service.books import Books, open_books
from tests.service.one_node import START_NS
from tests.ussd_edge.message_centre import HANGS_UP, OK, SILENT
from tests.ussd_edge.sms.smsc import SYSTEM_ERROR, THROTTLED, Smsc, esme
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import Style
from ussd_edge.sms.gateways.file_sink import FileSink, newest_for
from ussd_edge.sms.interface import (
    OnPart,
    Sms,
    SmsFailedError,
    SmsGateway,
    SmsOutageError,
    SmsRefusedError,
    SmsTooFastError,
    ignore,
)
from ussd_edge.sms.limits import IN_ORDER_ATTEMPTS
from ussd_edge.sms.metrics import Metrics, SmsOutcomeLog
from ussd_edge.sms.outbox import Outbox, OutboxSettings, pause_s
from ussd_edge.sms.shard_assignment import ShardAssignment
from ussd_edge.sms.source import place_at
from ussd_edge.sms.store import OutboxStore, OutboxStoreError

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler

WORDS_OF = load_sentences()


class Gateway:
    """Takes what it is told to take, and remembers every attempt."""

    def __init__(self) -> None:
        self.sent: list[Sms] = []
        self.attempts = 0
        self.tried: set[str] = set()
        self.failures: list[Exception] = []
        self.is_down = False
        self.enough = asyncio.Event()
        self.wanted = 0

    async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
        self.attempts += 1
        self.tried.add(sms.id)
        if self.is_down:
            raise SmsFailedError("down")
        if self.failures:
            raise self.failures.pop(0)
        self.sent.append(sms)
        if len(self.sent) >= self.wanted:
            self.enough.set()

    async def close(self) -> None: ...

    async def until(self, count: int) -> list[Sms]:
        self.wanted = count
        if len(self.sent) < count:
            self.enough.clear()
            async with asyncio.timeout(30):
                await self.enough.wait()
        return self.sent


@pytest.fixture
async def books(tmp_path: Path) -> AsyncIterator[Books]:
    async with open_books(tmp_path) as made:
        yield made


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.outbox.RETRY_S_MIN", 0.001)
    monkeypatch.setattr("ussd_edge.sms.outbox.RETRY_S_MAX", 0.004)
    monkeypatch.setattr("ussd_edge.sms.outbox.IDLE_S_MAX", 0.02)
    monkeypatch.setattr("ussd_edge.sms.sending.ACCOUNT_PAUSE_S_MIN", 0.001)
    monkeypatch.setattr("ussd_edge.sms.sending.TEXTS_PER_SECOND_MIN", 1_000)


@contextlib.asynccontextmanager
async def running(
    books: Books, book: OutboxStore, gateway: SmsGateway, ahead_ns: int = 0, text_log: SmsOutcomeLog | None = None,
    **settings: object,
) -> AsyncIterator[CollectorRegistry]:  # fmt: skip
    registry = CollectorRegistry()
    chosen = OutboxSettings(**({"style": Style(), "from_beginning": True} | settings))  # type: ignore[arg-type]
    async with books.client("outbox") as client:
        metrics = Metrics(registry, text_log)
        outbox = Outbox(client, book, gateway, WORDS_OF, chosen, metrics, clock_ns=lambda: books.now_ns + ahead_ns)
        task = asyncio.create_task(outbox.run())
        try:
            yield registry
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task


def value(registry: CollectorRegistry, name: str, **labels: str) -> float:
    return registry.get_sample_value(name, labels) or 0.0


async def test_both_parties_get_a_text_with_names_and_balances(books: Books, tmp_path: Path) -> None:
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway) as registry:
        outcome = await books.pay(1)
        first, second = sorted(await gateway.until(2), key=lambda sms: sms.id, reverse=True)
        assert first.text.startswith(f"{outcome.receipt} Confirmed. Ksh500.00 sent to Otieno 0712000002 on ")
        assert "New Kibubu balance is Ksh9,493.00. Transaction cost, Ksh7.00." in first.text
        assert "You have received Ksh500.00 from Wanjiku 0712000001" in second.text
        assert "New Kibubu balance is Ksh10,500.00." in second.text
        while book.waiting:
            await asyncio.sleep(0.005)
        assert value(registry, "kibubu_sms_texts_total", outcome="sent") == 2
    book.close()


@pytest.mark.parametrize("grammar", ["short", "mpesa"])
async def test_an_erasure_removes_the_texts_to_and_about_the_person(books: Books, tmp_path: Path, grammar: str) -> None:
    folder = tmp_path / "sms"
    book, sink, down = OutboxStore(folder / "outbox.sqlite"), FileSink(folder / "texts.jsonl"), Gateway()
    book.append(1, 0, [Sms("0.0.owner", "254712000009", "Kept for Baraka", books.now_ns, accounts=(9_999,))])

    def is_in_files(text: bytes) -> bool:
        return any(text in file.read_bytes() for file in folder.iterdir())

    async def until(condition: Callable[[], bool]) -> None:
        while not condition():
            await asyncio.sleep(0.005)

    await books.pay(1)
    async with running(books, book, sink, style=Style(grammar=grammar)):
        await until(lambda: len(newest_for(folder / "texts.jsonl", "254712000002")) == 1 and not book.waiting)
    down.is_down = True
    await books.pay(2, amount_minor=7_000)
    async with running(books, book, down, style=Style(grammar=grammar)):
        await until(lambda: book.waiting == 2)
    book.settle([], [], too_old=book.waiting_ids()[:1])
    assert is_in_files(b"254712000001")
    books.node.encrypt()
    erasure = raft_pb2.EraseAccount(account_number=books.view.parties.customer("KES", "254712000001"))
    await books.admission.submit(commands=[raft_pb2.Command(request_id=os.urandom(16), erase_account=erasure)])
    async with running(books, book, sink):
        await until(lambda: book.cursor == (books.node.store.applied_position + 1, 0) and not book.waiting)
    assert [is_in_files(one) for one in (b"Wanjiku", b"WANJIKU", b"254712000001", b"Baraka")] == [False] * 3 + [True]
    assert (book.too_old, newest_for(folder / "texts.jsonl", "254712000002")) == (0, [])
    await sink.close()
    book.close()


async def test_a_file_takes_due_messages_together_and_a_failure_loses_none(books: Books, tmp_path: Path) -> None:
    book, sink = OutboxStore(tmp_path / "outbox.sqlite"), FileSink(tmp_path / "texts.jsonl")
    texts = [Sms(f"0.{one}.owner", f"25471200001{one % 4}", "Paid", books.now_ns) for one in range(8)]
    book.append(books.node.store.applied_position + 1, 0, texts)
    failures = [SmsFailedError("the disk is full")]
    with patch.object(sink, "send_all", wraps=sink.send_all, side_effect=chain(failures, repeat(DEFAULT))) as send_all:
        async with running(books, book, sink, senders=3) as registry:
            while book.waiting:
                await asyncio.sleep(0.005)
    batches = [call.args[0] for call in send_all.call_args_list]
    assert (batches[0], max(map(len, batches))) == (texts[:3], 3)
    assert [value(registry, "kibubu_sms_texts_total", outcome=one) for one in ("failed", "sent")] == [3, 8]
    for earlier, later in zip(texts[:4], texts[4:], strict=True):
        assert [one["id"] for one in newest_for(tmp_path / "texts.jsonl", later.msisdn)] == [later.id, earlier.id]
    await sink.close()
    book.close()


async def test_the_log_of_texts_hears_what_became_of_each(books: Books, tmp_path: Path) -> None:
    gateway, book, log = Gateway(), OutboxStore(tmp_path / "outbox.sqlite"), SmsOutcomeLog()
    gateway.failures = [SmsRefusedError("no such number")]
    log.open(tmp_path / "outbox.texts")
    async with running(books, book, gateway, text_log=log):
        position = (await books.pay(1)).position
        await gateway.until(1)
        while book.waiting:
            await asyncio.sleep(0.005)
    assert sorted(outcome for _, outcome, _ in json.loads(log.page(f"event={position}.0"))) == ["refused", "sent"]
    log.close()
    book.close()


async def test_what_fails_is_tried_again_and_what_is_refused_is_not(books: Books, tmp_path: Path) -> None:
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    busy, never, broken = SmsFailedError("busy"), SmsRefusedError("no such number"), RuntimeError("JOHN DOE")
    gateway.failures = [busy, never, broken, busy]
    books.now_ns = START_NS
    async with running(books, book, gateway) as registry:
        await books.pay(1)
        await books.pay(2)
        sent = await gateway.until(3)
        while book.waiting:
            await asyncio.sleep(0.005)
        assert len({sms.id for sms in sent}) == 3
        assert (gateway.attempts, value(registry, "kibubu_sms_texts_total", outcome="failed")) == (7, 3)
        assert value(registry, "kibubu_sms_texts_total", outcome="refused") == 1
    book.close()


async def test_killed_at_any_moment_it_forgets_nothing(books: Books, tmp_path: Path) -> None:
    """A kill is: the process ends between two statements. What was taken in and not settled is sent by the next."""
    for number in range(1, 6):
        await books.pay(number)
    path = tmp_path / "outbox.sqlite"
    gateway = Gateway()
    book = OutboxStore(path)
    gateway.is_down = True
    async with running(books, book, gateway):
        while len(gateway.tried) < 10:  # attempts may be the same text's: its pause is over within the millisecond
            await asyncio.sleep(0.005)
    assert book.waiting == 10
    cursor = book.cursor
    book.close()
    again = OutboxStore(path)
    assert again.cursor == cursor
    assert again.waiting == 10
    books.now_ns += 3_600 * 10**9
    gateway.is_down = False
    async with running(books, again, gateway):
        sent = await gateway.until(10)
        assert len({sms.id for sms in sent}) == len(sent) == 10
        await books.pay(6)
        assert len(await gateway.until(12)) == 12
    again.close()


async def test_a_new_outbox_begins_with_today_unless_told_otherwise(
    books: Books, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.outputs.feed.servicer.FEED_HEARTBEAT_S", 0.02)
    await books.pay(1)
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway, from_beginning=False):
        while book.cursor is None:
            await asyncio.sleep(0.005)
        await books.pay(2)
        sent = await gateway.until(2)
        assert {sms.id.partition(".")[0] for sms in sent} == {str(books.node.store.applied_position)}
    book.close()


async def test_old_news_is_not_told(books: Books, tmp_path: Path) -> None:
    """And kept, for who allows an older age."""
    await books.pay(1)
    books.now_ns += 2 * 86_400 * 10**9
    await books.pay(2)
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway) as registry:
        assert {sms.made_ns for sms in await gateway.until(2)} == {books.node.store.last_timestamp_ns}
        while book.waiting:
            await asyncio.sleep(0.005)
        assert value(registry, "kibubu_sms_texts_total", outcome="too_old") == 2
    assert book.too_old == 2
    async with running(books, book, gateway, age_s_max=3 * 86_400):
        await books.pay(3)
        assert len({sms.id for sms in await gateway.until(6)}) == 6
    assert (book.too_old, book.waiting) == (0, 0)
    book.close()


async def test_a_wrong_clock_throws_nothing_away(books: Books, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of this machine: 25 hours ahead. Before a node was heard nobody knows, and the text waits."""
    monkeypatch.setattr("node.outputs.feed.servicer.FEED_HEARTBEAT_S", 0.02)
    await books.pay(1)
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    waits = Sms("1.0.payer", "254712000003", "hello", books.now_ns)
    book.append(1, 0, [waits])
    async with running(books, book, gateway, ahead_ns=25 * 3_600 * 10**9) as registry:
        assert waits in await gateway.until(3)
        assert value(registry, "kibubu_sms_texts_total", outcome="too_old") == 0
    book.close()


async def test_a_slow_answer_holds_one_sender_only(books: Books, tmp_path: Path) -> None:
    class Slow(Gateway):
        async def send(self, sms: Sms, on_part: OnPart = ignore) -> None:
            if sms.msisdn == "254712000001":
                await asyncio.Event().wait()
            await super().send(sms)

    gateway, book = Slow(), OutboxStore(tmp_path / "outbox.sqlite")
    texts = [Sms(str(number), f"25471200000{number % 9}", "x", books.now_ns) for number in range(90)]
    book.append(books.node.store.applied_position + 1, 0, texts)
    async with running(books, book, gateway, senders=2):
        assert len(await gateway.until(80)) == 80  # all but those to the phone whose answer does not come
    assert book.waiting == 10
    book.close()


async def test_a_new_outbox_may_begin_at_a_time(books: Books, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.outputs.feed.servicer.FEED_HEARTBEAT_S", 0.02)
    for number in range(1, 7):
        books.now_ns += 60 * 10**9
        await books.pay(number)
    from_ns = books.now_ns - 61 * 10**9  # the last two
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway, from_beginning=False, from_ns=from_ns):
        assert min(sms.made_ns for sms in await gateway.until(4)) >= from_ns
    book.close()
    async with books.client("outbox") as client:
        assert await place_at(client, 0) == 1
        assert await place_at(client, books.now_ns + 1) == books.node.store.applied_position + 1


async def test_an_outbox_that_hears_no_node_says_since_when(books: Books, tmp_path: Path) -> None:
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway) as registry:
        began_s = value(registry, "kibubu_sms_feed_heard_timestamp_seconds")
        assert began_s > 0  # also where no node ever answers
        await books.pay(1)
        await gateway.until(2)
        await books.server.stop(None)
        heard_s = value(registry, "kibubu_sms_feed_heard_timestamp_seconds")
        await books.pay(2)
        await asyncio.sleep(0)
        assert value(registry, "kibubu_sms_feed_heard_timestamp_seconds") == heard_s > began_s
    book.close()


async def test_no_more_is_read_than_can_wait(books: Books, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.outbox.WAITING_MAX", 4)
    monkeypatch.setattr("node.outputs.feed.events.FEED_EVENTS_IN_PAGE_MAX", 1)
    for number in range(1, 9):
        await books.pay(number)
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    gateway.failures = [SmsFailedError("down")] * 40
    most, gateway.is_down = 0, True
    async with running(books, book, gateway):
        while book.waiting < 4:
            await asyncio.sleep(0.001)
        gateway.is_down = False
        while gateway.failures:
            most = max(most, book.waiting)
            await asyncio.sleep(0.001)
        assert len({sms.id for sms in await gateway.until(16)}) == 16
    assert 4 <= most <= 5  # one page may begin below the maximum
    book.close()


def test_a_text_is_taken_in_once_and_a_file_has_one_owner(tmp_path: Path) -> None:
    path = tmp_path / "outbox.sqlite"
    book = OutboxStore(path)
    assert book.cursor is None
    for _ in range(2):
        book.append(8, 1, [Sms("7.0.payer", "254712000001", "hello", 5)])
    assert (book.cursor, book.waiting) == ((8, 1), 1)
    with pytest.raises(OutboxStoreError, match="locked"):
        OutboxStore(path)
    book.settle(["7.0.payer"], [])
    assert book.waiting == 0
    book.close()
    (tmp_path / "other").write_text("no database, but long enough to be looked at as one", encoding="utf-8")
    with pytest.raises(OutboxStoreError, match="not a database"):
        OutboxStore(tmp_path / "other")


def test_no_other_user_reads_what_people_are_told(tmp_path: Path) -> None:
    """From the first moment on; and files that were made with a wider mode are put right."""
    path = tmp_path / "outbox.sqlite"
    before = os.umask(0)
    try:
        for _ in range(2):
            book = OutboxStore(path)
            book.append(8, 1, [Sms("7.0.payer", "254712000001", "Balance 9,493.00", 5)])
            files = list(tmp_path.iterdir())
            assert any(b"9,493.00" in file.read_bytes() for file in files if file.name.endswith("-wal"))
            assert {stat.S_IMODE(file.stat().st_mode) for file in files} == {0o600}
            kept = {file.name: file.read_bytes() for file in files}
            book.close()
            for name, content in kept.items():  # as after kill -9
                (tmp_path / name).write_bytes(content)
                (tmp_path / name).chmod(0o644)
    finally:
        os.umask(before)


def test_pauses_grow_to_a_maximum(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.outbox.RETRY_S_MIN", 1.0)
    monkeypatch.setattr("ussd_edge.sms.outbox.RETRY_S_MAX", 300.0)
    for attempts in range(60):
        assert min(2.0**attempts, 300) / 2 <= pause_s(attempts) <= min(2.0**attempts, 300)


async def test_an_edge_s_certificate_reads_no_feed(books: Books, tmp_path: Path) -> None:
    book = OutboxStore(tmp_path / "outbox.sqlite")
    async with books.client("edge") as client:
        settings = OutboxSettings(Style(), from_beginning=True)
        outbox = Outbox(client, book, Gateway(), WORDS_OF, settings, Metrics(CollectorRegistry()))
        with pytest.raises(ExceptionGroup) as caught:
            await outbox.run()
        assert caught.group_contains(InvalidRequestError, match="permission_denied")
    book.close()


async def test_after_a_restore_it_goes_on_by_itself(books: Books, tmp_path: Path) -> None:
    """Neither silent nor telling anybody of payments that are gone."""
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    first = await books.pay(1)
    gone = Sms(f"{first.position + 7}.0.payee", "254712000002", "You have received", books.now_ns)
    kept = Sms(f"{first.position}.9.payee", "254712000002", "of the backup, and not sent yet", books.now_ns)
    book.append(first.position + 40, 0, [gone, kept])
    books.restored()
    second = await books.pay(2)
    async with running(books, book, gateway):
        sent = await gateway.until(3)
        assert sorted(int(sms.id.partition(".")[0]) for sms in sent) == [first.position, *[second.position] * 2]
        assert book.cursor == (second.position + 1, 0)
    book.close()


async def test_where_only_people_know_how_to_go_on_it_says_so(books: Books, tmp_path: Path) -> None:
    """An older release has restored the ledger: its positions are given again."""
    book = OutboxStore(tmp_path / "outbox.sqlite")
    book.append(books.node.store.applied_position + 40, 0, [])
    async with books.client("outbox") as client:
        settings = OutboxSettings(Style())
        with pytest.raises(ExceptionGroup) as ended:
            await Outbox(client, book, Gateway(), WORDS_OF, settings, Metrics(CollectorRegistry())).run()
    assert "the log ends at position" in str(ended.value.exceptions[0])
    book.close()


async def test_a_full_book_is_sent_after_a_start(books: Books, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reading waits for sending, and sending for the first word of the nodes alone."""
    monkeypatch.setattr("ussd_edge.sms.outbox.WAITING_MAX", 1)
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    place = books.node.store.applied_position + 1
    book.append(place, 0, [Sms(f"{place - 1}.0.payee", "254712000002", "You have received", books.now_ns)])
    async with running(books, book, gateway):
        assert len(await gateway.until(1)) == 1
    book.close()


def book_with(books: Books, folder: Path, *texts: str) -> OutboxStore:
    """All to one phone, of one entry of the log."""
    book = OutboxStore(folder / "outbox.sqlite")
    waiting = [Sms(f"1.{offset}.payee", "254712000002", text, books.now_ns) for offset, text in enumerate(texts)]
    book.append(books.node.store.applied_position + 1, 0, waiting)
    return book


async def emptied(book: OutboxStore) -> None:
    while book.waiting:
        await asyncio.sleep(0.005)


async def test_only_the_part_that_failed_is_sent_again_also_after_a_restart(
    books: Books, tmp_path: Path, smsc: Smsc
) -> None:
    smsc.script.extend([OK, SYSTEM_ERROR, THROTTLED, HANGS_UP, OK, SILENT])
    book = book_with(books, tmp_path, "a" * 153 + "b" * 153 + "c")
    async with running(books, book, gateway := esme(smsc)):
        while smsc.script or book.all_waiting()[0][0].sms.parts_taken < 2:  # on disk before the end, as a kill needs it
            await asyncio.sleep(0.005)
    await gateway.close()
    book.close()
    book = OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway := esme(smsc)):
        await emptied(book)
    await gateway.close()
    book.close()
    assert [one.message[4:7] for one in smsc.taken] == [b"\3\1a", b"\3\2b", b"\3\3c"]
    assert len({one.message[3] for one in smsc.offered}) == 1


async def test_a_text_delivered_twice_is_the_same_receipt_of_one_payment(
    books: Books, tmp_path: Path, smsc: Smsc
) -> None:
    """The centre hangs up before it answers, so the phone may have the text. Asking to pay again makes no third."""
    smsc.script.append(HANGS_UP)
    first = await books.pay(1)
    assert (await books.pay(1)).duplicate
    second = await books.pay(2)
    book = OutboxStore(tmp_path / "outbox.sqlite")
    async with running(books, book, gateway := esme(smsc), senders=1):
        while len(smsc.taken) < 4 or book.waiting:
            await asyncio.sleep(0.005)
    await gateway.close()
    book.close()
    told, again, then = (one.message.decode() for one in smsc.offered if one.destination == "254712000001")
    assert told == again
    assert (told[:10], then[:10]) == (first.receipt, second.receipt)
    assert "balance is Ksh9,493.00." in again
    assert "balance is Ksh8,986.00." in then


async def test_neither_a_restart_nor_an_outage_changes_the_order(books: Books, tmp_path: Path) -> None:
    gateway, book = Gateway(), book_with(books, tmp_path, *"abcdefghijkl")
    book.settle([], [("1.0.payee", books.now_ns // 1_000_000 + 1_000)])  # the first had failed once
    gateway.failures = [SmsOutageError("HTTP 401"), SmsTooFastError("HTTP 429")] * IN_ORDER_ATTEMPTS
    async with running(books, book, gateway) as registry:
        await emptied(book)
    book.close()
    assert "".join(sms.text for sms in gateway.sent) == "abcdefghijkl"
    for outcome in ("failed", "throttled"):
        assert value(registry, "kibubu_sms_texts_total", outcome=outcome) == IN_ORDER_ATTEMPTS


async def test_too_fast_holds_up_the_account_and_counts_against_no_text(books: Books, tmp_path: Path) -> None:
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    gateway.failures = [SmsTooFastError("HTTP 429", retry_after_s=300)]
    async with running(books, book, gateway, senders=1) as registry:
        await books.pay(1)
        while not value(registry, "kibubu_sms_texts_total", outcome="throttled"):
            await asyncio.sleep(0.005)
        await books.pay(2)
        while book.waiting + len(gateway.sent) < 4:
            await asyncio.sleep(0.005)
    assert gateway.attempts == 1
    assert [one.attempts for one, _ in book.all_waiting()] == [0] * 4
    book.close()


@pytest.mark.parametrize(("count", "sent"), [(1, 10), (2, 5), (5, 2)])
async def test_a_shard_has_its_part_of_the_account_s_limit(books: Books, tmp_path: Path, count: int, sent: int) -> None:
    """The clock stands still, so only what a late timer may catch up with is sent: a twentieth of a second's."""
    gateway, book = Gateway(), OutboxStore(tmp_path / "outbox.sqlite")
    texts = [Sms(f"1.{number}.payer", str(number), "x", books.now_ns) for number in range(20)]
    book.append(books.node.store.applied_position + 1, 0, texts)
    settings, metrics = OutboxSettings(Style(), texts_per_second_max=200), Metrics(CollectorRegistry())
    async with books.client("outbox") as client:
        outbox = Outbox(
            client, book, gateway, WORDS_OF, settings, metrics, monotonic=lambda: 0.0, share=ShardAssignment(0, count)
        )
        task = asyncio.create_task(outbox.run())
        await gateway.until(1)
        await outbox.drain()
        task.cancel()
        await asyncio.wait([task])
    assert len(gateway.sent) == sent
    book.close()
