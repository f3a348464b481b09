"""Copies the change feed to a broker as CloudEvents 1.0 in JSON, page by page, and keeps its place in a file.

The place advances only after the broker has stored a whole page, so a crash repeats events and never skips one.
"""

from __future__ import annotations

import asyncio
import fcntl
import logging
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, aclosing, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any, Literal

import msgspec
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter, Gauge

from cluster.output import enum_name, iso_time
from cluster.publishing.broker import Broker, Message, PublishingError
from kibubu_client import AheadOfLogError, Client
from kibubu_client.currencies import BY_NUMBER
from kibubu_shared.admin.access.certificate_authority import write_atomically
from node.ledger.records import TransferFlag

_Data = dict[str, Any]
_EFFECTS = {TransferFlag.PENDING: "reserved", TransferFlag.VOID: "voided"}
_KINDS: dict[int, str | None] = {
    one: enum_name(payments_pb2.PaymentKind.DESCRIPTOR, one) for one in payments_pb2.PaymentKind.values()
}
POSITION_MAX = 1 << 46
GAP_POSITIONS_MIN = 8_192  # a restore skips this many positions for each second since the previous restore
GAPS_MAX = 100
_Position = Annotated[int, msgspec.Meta(ge=0, le=POSITION_MAX)]
Place = tuple[_Position, Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)]]  # a log position, and an offset within it
Gap = tuple[_Position, _Position]  # the first position without events, and the position of the next event
_log = logging.getLogger("kibubu.publisher")


@dataclass(frozen=True, slots=True)
class EventWriter:
    """Turns events of the change feed into CloudEvents 1.0 in the structured JSON format.

    An event that has two parties becomes two messages, one keyed by each account, because a broker orders messages only
    within a key. The fields are listed one by one, so that a new field of the feed can never reach a broker unnoticed.
    """

    source: str
    has_personal_data: bool = False
    restore_count: int = 0  # keeps JetStream from dropping an event that a restore has brought back as a repeat

    def messages_of(self, event: feed_pb2.Event) -> list[Message]:
        """Return an event's messages. A repeated request and most notices have none."""
        what = event.WhichOneof("what")
        if what == "payment" and not event.payment.outcome.duplicate:
            state, data = self._payment(event.payment)
            sides = {"payer": event.payment.payer_account, "payee": event.payment.payee_account}
        elif what == "transfer" and not event.transfer.result.duplicate:
            state, data = self._transfer(event)
            sides = {"debit": event.transfer.transfer.debit_account, "credit": event.transfer.transfer.credit_account}
        elif what == "erasure":
            what, state, data, sides = "account", "erased", {}, {"owner": event.erasure.account_number}
        else:
            return []
        place = {"position": event.position, "offset": event.offset}
        return [
            self._message(
                f"{event.position}-{event.offset}-{side}", what, state, str(account), event.timestamp_ns,
                place | {"account": account, "side": side} | data,
            )
            for at, (side, account) in enumerate(sides.items())
            if account or not at  # a refused payment may have no payee
        ]  # fmt: skip

    def restore_message(self, first_position: int, last_position: int) -> Message:
        """Return the message that withdraws the events of these log positions."""
        data = {"first_position": first_position, "last_position": last_position}
        return self._message(f"restored-{first_position}-{last_position}", "ledger", "restored", "", 0, data)

    def _message(self, own_id: str, category: str, state: str, key: str, time_ns: int, data: _Data) -> Message:
        envelope = {
            "specversion": "1.0", "id": own_id, "source": self.source, "type": f"kibubu.{category}.{state}",
            "time": iso_time(time_ns), "subject": key, "partitionkey": key, "datacontenttype": "application/json",
            "data": data,
        }  # fmt: skip
        body = msgspec.json.encode({name: value for name, value in envelope.items() if value})
        return Message(f"{self.source}/{self.restore_count}/{own_id}", category, key, body)

    def _payment(self, details: feed_pb2.PaymentEvent) -> tuple[str, _Data]:
        payment, outcome = details.payment, details.outcome
        state = "reversed" if details.is_reversed else enum_name(feed_pb2.PaymentState.DESCRIPTOR, details.state)
        data: _Data = {
            "payment_id": payment.payment_id.hex(), "kind": _kind(payment.kind), "status": outcome.status_name,
            "receipt": outcome.receipt or None, "original_payment_id": payment.original_payment_id.hex() or None,
            "payer_account": details.payer_account, "payee_account": details.payee_account,
            "currency": payment.currency, "amount_minor": payment.amount_minor, "fee_minor": outcome.fee_minor,
            "excise_minor": outcome.excise_minor, "payee_fee_minor": outcome.payee_fee_minor,
            "commission_minor": outcome.commission_minor, "payee_currency": details.payee_currency or None,
            "payee_amount_minor": details.payee_amount_minor,
        }  # fmt: skip
        for name, taxes in (("taxes", outcome.taxes), ("payee_taxes", outcome.payee_taxes)):
            if taxes:
                data[name] = [{"name": one.name, "amount_minor": one.amount_minor} for one in taxes]
        if self.has_personal_data:
            data |= {
                "payer_name": details.payer_name, "payer_msisdn": payment.payer_msisdn,
                "payee_name": outcome.payee_name, "payee": payment.payee, "reference": payment.reference,
            }  # fmt: skip
        return str(state), data

    def _transfer(self, event: feed_pb2.Event) -> tuple[str, _Data]:
        transfer, result = event.transfer.transfer, event.transfer.result
        effect = next((name for flag, name in _EFFECTS.items() if transfer.flags & flag), "posted")
        currency = BY_NUMBER.get(transfer.ledger)
        data = {
            "transfer_id": transfer.id.hex(), "status": result.status_name, "code": transfer.code,
            "group_id": transfer.group_id.hex() or None, "pending_id": transfer.pending_id.hex() or None,
            "payment_kind": _kind(event.payment_kind), "debit_account": transfer.debit_account,
            "credit_account": transfer.credit_account, "currency": currency.letters if currency else None,
            "amount_minor": transfer.amount_minor,
        }  # fmt: skip
        if not result.status:
            data["debit_balance_minor"] = result.debit_balance_minor
            data["credit_balance_minor"] = result.credit_balance_minor
        if self.has_personal_data:
            data["narrative"] = transfer.narrative
        return "refused" if result.status else effect, data


def _kind(number: int) -> str | None:
    return _KINDS.get(number, str(number))


class PublisherMetrics:
    def __init__(self, registry: CollectorRegistry) -> None:
        self.messages = Counter("kibubu_publisher_messages", "Messages that the broker has stored", registry=registry)
        self.broker_errors = Counter(
            "kibubu_publisher_broker_errors", "Errors and timeouts of the broker that are retried", registry=registry
        )
        self.complete_until_s = time.time()  # the broker has every event up to this time
        Gauge(
            "kibubu_publisher_lag_seconds",
            "How far the broker is behind the ledger; it also rises while the broker or the cluster is down",
            registry=registry,
        ).set_function(lambda: max(time.time() - self.complete_until_s, 0))


class Progress(msgspec.Struct, frozen=True):
    """The content of the state file."""

    format: Literal[1]
    source: str
    destination: str
    stored_to: Place  # the broker has every event before this place
    sent_to: Place  # it has no event from this place on; a restore must withdraw even unconfirmed events
    # The longest ranges of positions from which the broker has no event. Each restore leaves one, and restoring a
    # newer backup afterwards brings events back into it.
    gaps: tuple[Gap, ...] = ()
    restore_count: int = 0


@dataclass(frozen=True, slots=True)
class Task:
    state_file: Path
    destination: str  # such as "kafka:kibubu.events"
    first_position: int = 1  # applies only while there is no state file
    has_transfers: bool = False
    has_personal_data: bool = False
    only_stored: bool = False


class Publisher:
    def __init__(self, client: Client, broker: Broker, task: Task, metrics: PublisherMetrics) -> None:
        self._client, self._broker, self._task, self._metrics = client, broker, task, metrics
        self._progress: Progress
        self.published = 0

    async def run(self) -> None:
        """Publish until cancelled, or with `only_stored` up to the log's end. Raises PublishingError, KibubuError."""
        with _locked(self._task.state_file):
            saved = _read(self._task.state_file)
            if (source := await self._source()) is None:
                return None
            self._progress = self._resumed(saved, source)
            _log.info("publishing to %s from position %d", self._task.destination, self._progress.stored_to[0])
            while True:
                writer = EventWriter(source, self._task.has_personal_data, self._progress.restore_count)
                try:
                    return await self._copy(writer)
                except AheadOfLogError as error:
                    await self._withdraw_lost_events(writer, error)

    def _pages(
        self, place: Place, **wanted: Any
    ) -> AbstractAsyncContextManager[AsyncIterator[feed_pb2.FollowResponse]]:
        feed = self._client.pages(*place, spares_leader=True, **wanted)
        return aclosing(aiter(feed))  # type: ignore[type-var]

    async def _source(self) -> str | None:
        """Return a name that survives a restore: the time of the ledger's first event. None for an empty ledger."""
        async with self._pages((1, 0), brief=True, only_stored=self._task.only_stored) as pages:
            async for page in pages:
                if page.events:
                    return f"/kibubu/{page.events[0].timestamp_ns}"
                self._note_progress(page)
        return None

    def _resumed(self, saved: Progress | None, source: str) -> Progress:
        task, start = self._task, (self._task.first_position, 0)
        if saved is None:
            return Progress(1, source, task.destination, start, (0, 0))
        if saved.source != source:
            raise PublishingError(f"--state: {task.state_file} belongs to another ledger; use a new file")
        if saved.destination != task.destination:
            raise PublishingError(f"--state: {task.state_file} belongs to {saved.destination}; use a new file")
        return saved

    async def _copy(self, writer: EventWriter) -> None:
        if self._progress.sent_to > self._progress.stored_to:
            # The last run ended within a page. The node refuses this place if a restore has removed that page.
            async with self._pages(self._progress.sent_to, brief=True) as pages:
                await anext(pages)
        wanted = {"transfers": self._task.has_transfers, "notices": True, "only_stored": self._task.only_stored}
        async with self._pages(self._progress.stored_to, **wanted) as pages:
            async for page in pages:
                await self._publish_page(writer, page)
                self._note_progress(page)

    async def _publish_page(self, writer: EventWriter, page: feed_pb2.FollowResponse) -> None:
        found = [(event.position, one) for event in page.events for one in writer.messages_of(event)]
        if not found:
            return
        end, before = (page.next_position, page.next_offset), self._progress
        gaps = _with_new_gaps(before.gaps, before.stored_to, [position for position, _ in found])
        await self._save(sent_to=max(end, before.sent_to), gaps=gaps)
        await self._publish([message for _, message in found])
        await self._save(stored_to=end)

    async def _publish(self, messages: list[Message]) -> None:
        await self._broker.publish(messages)
        self.published += len(messages)
        self._metrics.messages.inc(len(messages))

    def _note_progress(self, page: feed_pb2.FollowResponse) -> None:
        if page.next_position > page.applied_position:
            self._metrics.complete_until_s = time.time()
        elif page.events:
            self._metrics.complete_until_s = page.events[-1].timestamp_ns / 1e9

    async def _withdraw_lost_events(self, writer: EventWriter, error: AheadOfLogError) -> None:
        if not error.next_position:
            raise PublishingError(f"{error}; check --from, or use a new state file") from error
        before, kept_to = self._progress, error.next_position
        position, offset = before.sent_to
        if (position, offset) > (kept_to, 0):
            last = position if offset else position - 1
            _log.warning("the ledger was restored: withdrawing the events of positions %d to %d", kept_to, last)
            await self._publish([writer.restore_message(kept_to, last)])
        # A backup that ends within a gap has events there that an earlier restore had removed.
        resume_at = (min((first for first, end in before.gaps if first < kept_to <= end), default=kept_to), 0)
        await self._save(
            stored_to=min(before.stored_to, resume_at), sent_to=min(before.sent_to, resume_at),
            gaps=tuple(gap for gap in before.gaps if gap[1] < kept_to), restore_count=before.restore_count + 1,
        )  # fmt: skip

    async def _save(self, **changes: Any) -> None:
        self._progress, path = replace(self._progress, **changes), self._task.state_file
        try:
            await asyncio.to_thread(write_atomically, path, msgspec.json.encode(self._progress), 0o600)
        except OSError as error:
            raise PublishingError(f"--state: {path}: {error.strerror}") from error


def _with_new_gaps(gaps: tuple[Gap, ...], start: Place, positions: list[int]) -> tuple[Gap, ...]:
    """Add the long gaps between `start` and the events that follow it at these positions."""
    previous = start[0] if start[1] else start[0] - 1
    new = {(one + 1, later) for one, later in pairwise([previous, *positions]) if later - one > GAP_POSITIONS_MIN}
    return tuple(sorted({*gaps, *new}, key=lambda gap: gap[0] - gap[1])[:GAPS_MAX])


def _read(path: Path) -> Progress | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=Progress)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise PublishingError(f"--state: {path}: {error.strerror}") from error
    except msgspec.DecodeError as error:
        raise PublishingError(
            f"--state: {path} is not a state file of this release ({error}); use a new file"
        ) from error


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    try:
        lock = path.with_name(f"{path.name}.lock").open("ab")
    except OSError as error:
        raise PublishingError(f"--state: {path}: {error.strerror}") from error
    with lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise PublishingError(f"--state: another publisher is using {path}") from error
        yield
