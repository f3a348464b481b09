"""Scores raw transfers from customers' accounts for fraud before they are proposed.

The queued transfers of all callers form one batch, with one call to the sidecar. A batch is scored while earlier ones
are being committed. node/ledger/scoring.py defines which transfers are scored and what a decision does. A call with
nothing to score goes straight to admission.

This runs on the service's event loop. Only the features of a large batch are computed in a thread, on copies of the
rows.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import KW_ONLY, dataclass, field

import numpy as np
import numpy.typing as npt

from node.ledger.columns import Column
from node.ledger.history import Int64s
from node.ledger.layout import W_CODE_FLAGS
from node.ledger.overlay import AMOUNT, KIND, PAYEE, PAYER, Payments, lay_over
from node.ledger.records import BATCH_TRANSFERS_MAX, REPLY, SCORING_NOT_ZERO, TRANSFER, Records, TransferFlag
from node.ledger.scoring import payments_of, words_of, write_decisions
from node.ledger.statuses import FraudDecision, Status
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT
from node.payments.plan import HOLD_TIMEOUT_S
from node.protection import add_reporters
from node.service import sources
from node.service.accounts.freezes import legal_refusals
from node.service.fraud.client import FraudClient, InFlight, Scores
from node.service.fraud.rules import NO_LISTS, RULE_REASON_FIRST, FraudRules, Listed
from node.service.fraud.thresholds import Thresholds, decisions_without_score
from node.service.limits import OUTCOME_WAIT_S, QUEUED_TRANSFERS_MAX, SCORED_ROUNDS_IN_FLIGHT_MAX, SCORING_ROUNDS_MAX
from node.service.payments.reported import ReportedRecipients
from node.service.rpc.admission import Admission
from node.service.rpc.audit import Actor, by_transfers, current_actor, write_for
from node.service.rpc.codec import whole_chains
from node.service.rpc.errors import UnknownOutcomeError
from node.service.rpc.metrics import NodeMetrics
from node.service.transfers.checks import ArchivedIds, ReservationOwnerCheck, Statuses, may_be_refused
from node.storage.books.ledger_store import LedgerStore

THREAD_FROM_ROWS = 256  # smaller batches compute their features inline, because waking a thread costs more
_LINKED = int(TransferFlag.LINKED) << 16
_RECORD, _CODE_AT = TRANSFER.itemsize, 88
_LOOKED_THROUGH_MAX = 8 * _RECORD  # bytes
_OF_RULES = (Column.CREATED_NS, Column.PIN_SET_NS, Column.TIER)
_NONE: Int64s = np.zeros(0, dtype=np.int64)


@dataclass(frozen=True, slots=True)
class ScoringPolicy:
    """The operator's configuration for scoring raw transfers. `codes` are the transfer codes to score."""

    codes: tuple[int, ...] = ()  # empty to score nothing
    unscored_allow_max_minor: int = 0
    rules: Callable[[], FraudRules] = lambda: NO_LISTS
    thresholds: Callable[[], Thresholds] = Thresholds


@dataclass(slots=True)
class _Call:
    packed: bytes
    payments: Payments
    scored: int  # the number of transfers to score
    chain_is_open: bool
    late_ends: Int64s  # offsets of the posts and voids whose reservation is not in the ledger yet
    future: asyncio.Future[Records]
    actor: Actor | None = field(default_factory=current_actor)


@dataclass(slots=True)
class _Decided:
    """The fraud decisions for a batch's scored transfers, in order."""

    decisions: npt.NDArray[np.uint8]  # FraudDecision
    scores_ppm: Int64s
    reasons: npt.NDArray[np.uint8]  # the strongest reason for each
    model_version: int
    thresholds_version: int


@dataclass(eq=False)
class TransferPipeline:
    """Validates, scores and submits raw transfers. Without a fraud client or transfer codes, it scores nothing.

    `listed` maps the entries of the fraud rules' lists to account numbers.
    """

    store: LedgerStore
    admission: Admission
    fraud: FraudClient | None
    metrics: NodeMetrics
    policy: ScoringPolicy
    _: KW_ONLY
    in_flight: InFlight = field(default_factory=InFlight)
    listed: Callable[[Sequence[Listed]], Mapping[int, Sequence[Listed]]] = lambda _: {}
    reported: ReportedRecipients | None = None
    thread: Executor | None = None
    time_ns: Callable[[], int] = sources.time_ns

    def __post_init__(self) -> None:
        if not self.policy.codes:
            self.fraud = None
        self._codes = np.array(self.policy.codes, dtype=np.int64)
        self._scored_codes = frozenset(self.policy.codes)
        self._ends = ReservationOwnerCheck(self.store, self.admission)
        self._archived = ArchivedIds(self.store, self._judge_and_create)
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[_Call] = deque()
        self.queue_length = 0  # in transfers
        self._rounds = self._scoring = 0  # batches in flight, and those of them still being scored
        self._round_is_due = False
        self._tasks: set[asyncio.Task[None]] = set()

    async def create(self, packed: bytes) -> Records:
        """Submit packed transfers and return their REPLY records. Raises a ServiceError or ArchiveError."""
        if parts := self._archived.parts_of(packed):
            return await self._archived.create(parts)
        return await self._judge_and_create(packed)

    async def _judge_and_create(self, packed: bytes) -> Records:
        if not may_be_refused(packed):
            return await self._create(packed)
        transfers = np.frombuffer(packed, TRANSFER)
        refusals, late = await self._ends.judge(transfers)
        for at, status in legal_refusals(self.store, transfers, self.admission.unapplied_commands):
            refusals[at] = refusals[at] or status
        if not refusals.any():
            return await self._create(packed, late)
        refused = whole_chains(refusals != 0, transfers["flags"])
        replies = np.zeros(len(transfers), REPLY)
        replies["status"] = np.where(refused & (refusals == 0), int(Status.LINKED_CHAIN_FAILED), refusals)
        others = ~refused
        if others.any():
            late = (np.cumsum(others) - 1)[late[others[late]]]
            replies[others] = await self._create(transfers[others].tobytes(), late)
        return replies

    async def _create(self, packed: bytes, late_ends: Int64s = _NONE) -> Records:
        if self.fraud is None or (len(packed) <= _LOOKED_THROUGH_MAX and not self._has_scored_codes(packed)):
            return (await self.admission.submit(transfers=packed)).replies
        words = words_of(packed)
        payments, scored = payments_of(self.store.columns, words, self._codes)
        if not scored:
            return (await self.admission.submit(transfers=packed)).replies
        if self.queue_length + len(words) > QUEUED_TRANSFERS_MAX:
            raise self.metrics.queue_full("scoring", "the queue of transfers to be scored is full; nothing was applied")
        call = _Call(
            packed, payments, scored, bool(words[-1, W_CODE_FLAGS] & _LINKED), late_ends, self._loop.create_future()
        )
        self.queue_length += len(words)
        self._waiting.append(call)
        self._wake()
        limit = self._loop.call_later(OUTCOME_WAIT_S, _give_up, call.future)
        try:
            return await call.future
        finally:
            limit.cancel()

    def _has_scored_codes(self, packed: bytes) -> bool:
        """Return whether any transfer has a scored code. For a few transfers, this is cheaper than calling a kernel."""
        codes = (int.from_bytes(packed[at : at + 2], "little") for at in range(_CODE_AT, len(packed), _RECORD))
        return not self._scored_codes.isdisjoint(codes)

    def _may_start(self) -> bool:
        return bool(self._waiting) and (
            self._scoring < SCORING_ROUNDS_MAX and self._rounds < SCORED_ROUNDS_IN_FLIGHT_MAX
        )

    def _wake(self) -> None:
        # Wait one loop iteration, so that simultaneous calls share a batch.
        if not self._round_is_due and self._may_start():
            self._round_is_due = True
            self._loop.call_soon(self._start_round)

    def _start_round(self) -> None:
        self._round_is_due = False
        calls = self._gather() if self._may_start() else []
        if calls:
            self._rounds += 1
            self._scoring += 1
            task = self._loop.create_task(self._round(calls))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        self._wake()

    def _gather(self) -> list[_Call]:
        """Dequeue as many calls as fit in one log entry, dropping those whose callers have given up."""
        calls: list[_Call] = []
        transfers = 0
        while self._waiting:
            call = self._waiting[0]
            transfers += len(call.payments)
            if calls and transfers > BATCH_TRANSFERS_MAX:
                break
            self._waiting.popleft()
            self.queue_length -= len(call.payments)
            if call.future.done():
                transfers -= len(call.payments)
                continue
            calls.append(call)
            if call.chain_is_open:
                break
        return calls

    async def _round(self, calls: list[_Call]) -> None:
        packed = bytearray(b"".join([call.packed for call in calls]))
        payments = np.concatenate([call.payments for call in calls])
        before = self.in_flight.rows()
        flight = self.in_flight.add(payments)
        is_scoring = True
        write_for(by_transfers([(call.actor, len(call.payments)) for call in calls]))
        try:
            decided = await self._decide(before, payments)
            words = words_of(packed)
            write_decisions(words, payments, decided.decisions, decided.scores_ppm, decided.reasons, HOLD_TIMEOUT_S)
            refusals = self._refuse_late_ends(calls, packed, words)
            is_scoring = False
            self._scoring -= 1
            self._wake()
            # There is no timeout, because later scores must include these transfers until their outcome is known.
            applied = await self.admission.submit(
                transfers=bytes(packed),
                scored=True,
                model_version=decided.model_version,
                thresholds_version=decided.thresholds_version,
                wait_s=None,
            )
        except Exception as error:
            for call in calls:
                if not call.future.done():
                    call.future.set_exception(error)
            return
        finally:
            self.in_flight.remove(flight)
            self._rounds -= 1
            self._scoring -= is_scoring
            self._wake()
        if refusals is not None:
            applied.replies["status"][refusals != 0] = refusals[refusals != 0]
        at = 0
        for call in calls:
            if not call.future.done():
                call.future.set_result(applied.replies[at : at + len(call.payments)])
            at += len(call.payments)

    def _refuse_late_ends(self, calls: list[_Call], packed: bytearray, words: Int64s) -> Statuses | None:
        """Refuse posts and voids of platform reservations that appeared during scoring. Return their statuses, or None.

        Such a reservation belongs to a payment, or was held in this same batch. The transfer is marked through its
        scoring word, so that the ledger refuses it.
        """
        starts = np.cumsum([0, *(len(call.payments) for call in calls)])
        late = np.concatenate([call.late_ends + start for call, start in zip(calls, starts.tolist(), strict=False)])
        if not len(late):
            return None
        refusals = np.zeros(len(words), dtype=np.int64)
        self._ends.judge_late(np.frombuffer(packed, TRANSFER), late, refusals)
        words[refusals != 0, W_CODE_FLAGS] |= SCORING_NOT_ZERO << 32
        return refusals

    async def _decide(self, before: Payments, payments: Payments) -> _Decided:
        """Decide each transfer by its score, or by the fallback policy if it has none. Then apply the fraud rules."""
        now_ns = self.time_ns()
        wanted = payments[payments[:, KIND] != 0]
        ledgers = self.store.columns[wanted[:, PAYER], Column.LEDGER]
        scores = await self._scores(before, payments, ledgers, now_ns)
        if scores is None:
            rules, configured = self.policy.rules(), self.policy.unscored_allow_max_minor
            distinct, places = np.unique(ledgers, return_inverse=True)
            max_minor = np.array([rules.unscored_allow_max_minor(one, configured) for one in distinct.tolist()])
            decisions = decisions_without_score(wanted[:, AMOUNT], max_minor[places])
            nothing = np.zeros(len(wanted), dtype=np.uint8)
            decided = _Decided(decisions, nothing.astype(np.int64), nothing, 0, 0)
        else:
            versions = scores.model_version, scores.thresholds_version
            decided = _Decided(scores.decisions.copy(), scores.ppm(), scores.reasons[:, 0].copy(), *versions)
        if self.policy.thresholds().is_watching:
            for stop in (FraudDecision.HOLD, FraudDecision.REFUSE):
                self.metrics.fraud_watched.labels(stop.name.lower()).inc(int((decided.decisions == stop).sum()))
            decided.decisions[:] = FraudDecision.ALLOW_UNSCORED if scores is None else FraudDecision.ALLOW
        for ledger in np.unique(ledgers).tolist():
            self._apply_rules(self.policy.rules().of(ledger), decided, wanted, ledgers == ledger, now_ns)
        for number, count in enumerate(np.bincount(decided.decisions).tolist()):
            if count:
                self.metrics.fraud_decisions.labels(FraudDecision(number).name.lower()).inc(count)
        return decided

    async def _scores(self, before: Payments, payments: Payments, ledgers: Int64s, now_ns: int) -> Scores | None:
        if self.fraud is None:
            return None
        overlay = lay_over(self.store.columns, before, payments)
        if self.thread is not None and len(overlay.every) >= THREAD_FROM_ROWS:
            rows = await self._loop.run_in_executor(self.thread, overlay.extract, now_ns)
        else:
            rows = overlay.extract(now_ns)
        if self.reported:
            wanted = payments[payments[:, KIND] != 0]
            for at, count in self.reported.of_accounts(wanted[:, PAYEE].tolist()).items():
                add_reporters(rows[at], wanted.item(at, KIND), count)
        started_at = time.perf_counter()
        scores = await self.fraud.score(rows, ledgers=ledgers.tolist())
        self.metrics.stage_score.observe(time.perf_counter() - started_at)
        return scores

    def _apply_rules(
        self, rules: FraudRules, decided: _Decided, wanted: Payments, in_currency: npt.NDArray[np.bool_], now_ns: int
    ) -> None:
        listed = self.listed(rules.lists) if rules.lists else {}
        amounts_minor, concerned = wanted[:, AMOUNT], np.zeros(len(wanted), np.bool_)
        if amounts_minor.max() >= rules.least_minor:  # Only the transfers that a rule may affect are checked singly.
            payers = self.store.columns[wanted[:, PAYER]]
            created_ns, pin_set_ns, tiers = (payers[:, column] for column in _OF_RULES)
            concerned = rules.may_concern(amounts_minor, created_ns, pin_set_ns, (tiers >> SIM_SHIFT) * NS, now_ns)
        if listed:
            concerned |= np.isin(wanted[:, PAYER : PAYEE + 1], list(listed)).any(axis=1)
        for at in np.flatnonzero(concerned & in_currency).tolist():
            payer, payee, amount_minor = wanted[at, : AMOUNT + 1].tolist()
            row = self.store.columns[payer]
            decision, rule = rules.decide(
                FraudDecision(int(decided.decisions[at])), amount_minor=amount_minor,
                created_ns=int(row[Column.CREATED_NS]), pin_set_ns=int(row[Column.PIN_SET_NS]), now_ns=now_ns,
                sim_swapped_ns=(int(row[Column.TIER]) >> SIM_SHIFT) * NS,
                listed=(*listed.get(payer, ()), *listed.get(payee, ())),
            )  # fmt: skip
            if rule is not None:
                decided.decisions[at], decided.reasons[at] = decision, RULE_REASON_FIRST + rule


def _give_up(future: asyncio.Future[Records]) -> None:
    if not future.done():
        future.set_exception(
            UnknownOutcomeError("the request timed out, so the outcome is unknown; retry with the same ID")
        )
