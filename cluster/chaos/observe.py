"""Reads the nodes' state for the checks: their logs, payment events and balances, and their state hashes.

Only public calls are used. The hashes are compared during the run, so a diverging node is found when it diverges.

The log is decoded here from its published format, and its hash chain is recomputed.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import grpc
import numpy as np
from blake3 import blake3
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from cluster.chaos.checker.model import FRAUD_HOLDS, HELD_FOR_REVIEW, PENDING
from cluster.chaos.checker.payments import PaymentEvent, State
from cluster.chaos.checker.records import BALANCES, CONTENT, EXPIRED, LOGGED, OFFSET_LAST, Records, position_of
from cluster.chaos.history import Activity
from cluster.harness.customers import chunks
from cluster.harness.probes import wait_for
from kibubu_client.errors import KibubuError
from kibubu_client.records import DUPLICATE, HELD, TRANSFER
from kibubu_shared.admin.calls import Caller, ask_leader, method_for
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.health import node_statuses
from kibubu_shared.admin.vocabulary import STATUS_NOT_FOUND

_PAGE = 1_000
_EXPORT_TIMEOUT_S = 600.0
_CATCH_UP_S = 30.0
_HEADER = struct.Struct("<IHHqIIIII28x")  # magic, version, flags, time, command bytes, payments, transfers, scored by
_PAYMENT_BYTES = 128
_SCORED = 1  # A header flag: the leader has filled in the transfers' scoring words.
_DECISION_MASK = 0xF
_PROBLEMS_MAX = 5
OUTCOME = np.dtype(
    [
        ("status", "<u2"),
        ("flags", "<u2"),
        ("reserved", "<u4"),
        ("debit_balance_minor", "<i8"),
        ("debit_available_minor", "<i8"),
        ("credit_balance_minor", "<i8"),
        ("credit_available_minor", "<i8"),
        ("debit_previous", "<u8"),
        ("credit_previous", "<u8"),
        ("original", "<u8"),
    ]
)

COMPARE_EVERY_S = 1.0
_COMPARE_TIMEOUT_S = 1.0  # A node under a fault may not answer.


@dataclass(slots=True)
class NodeLog:
    """One node's log. `repeats` holds the transfers whose ID was already decided, at the place of the repeat."""

    log: Records
    repeats: Records
    expired: Records
    problems: list[str] = field(default_factory=list)


def read_logs(caller: Caller, layout: Layout, problems: list[str], preload: Sequence[int] = ()) -> dict[str, NodeLog]:
    """Return every reachable node's log, and add a problem for each unreachable node.

    Transfers between preloaded accounts are omitted, but the hash chain still covers them.
    """
    aside = np.array(sorted(preload), dtype=np.uint64)
    upto = _common_end(caller, layout)
    logs = {}
    for node_id in layout.node_ids:
        try:
            logs[node_id] = _read_log(caller, layout.api_address(node_id), aside, upto)
        except (KibubuError, grpc.RpcError) as error:
            problems.append(f"{node_id}: its log cannot be read ({error})")
            continue
        problems += [f"{node_id}: {problem}" for problem in logs[node_id].problems]
    return logs


def _common_end(caller: Caller, layout: Layout) -> int:
    """Return the highest applied position, after waiting for all reachable nodes to apply it.

    All logs must be read to the same position, but time-outs keep adding entries and followers lag slightly.
    """
    upto = max(_applied(caller, layout), default=0)
    wait_for(lambda: min(_applied(caller, layout), default=upto) >= upto, _CATCH_UP_S)
    return upto


def _applied(caller: Caller, layout: Layout) -> list[int]:
    return [state.applied_position for state in node_statuses(layout, caller).values() if state]


def _read_log(caller: Caller, address: str, aside: Records, upto: int) -> NodeLog:
    stub = admin_pb2_grpc.AdminServiceStub(caller.channel(address))
    chain, position, parts = bytes(32), 0, []
    expired: list[tuple[int, int, int, int]] = []
    found = NodeLog(np.zeros(0, LOGGED), np.zeros(0, LOGGED), np.zeros(0, EXPIRED))
    for page in stub.ExportLog(admin_pb2.ExportLogRequest(to_position=upto), timeout=_EXPORT_TIMEOUT_S):
        for entry in page.entries:
            position += 1
            chain = _chain(chain, entry)
            if (entry.position, entry.chain_hash) != (position, chain) and len(found.problems) < _PROBLEMS_MAX:
                found.problems.append(f"position {entry.position}: the hash chain is broken, or entries are missing")
            parts.append(_rows(entry, aside))
            expired += [
                (entry.position, entry.timestamp_ns, position_of(ref), ref & OFFSET_LAST) for ref in entry.expired
            ]
    found.expired = np.array(expired, EXPIRED)
    if parts:
        rows = np.concatenate([rows for rows, _ in parts])
        is_repeat = np.concatenate([flags for _, flags in parts])
        found.log, found.repeats = rows[~is_repeat], rows[is_repeat]
    return found


def _chain(previous: bytes, entry: admin_pb2.ExportedEntry) -> bytes:
    digest = blake3(previous)
    digest.update(entry.position.to_bytes(8, "little") + entry.timestamp_ns.to_bytes(8, "little", signed=True))
    digest.update(entry.entry + entry.outcomes)
    digest.update(np.array(entry.expired, "<u8").tobytes())
    return digest.digest()


def _rows(entry: admin_pb2.ExportedEntry, aside: Records) -> tuple[Records, Records]:
    """Return an entry's transfers with their outcomes, and a mask of those that are repeats."""
    if not entry.entry:
        return np.zeros(0, LOGGED), np.zeros(0, bool)
    _, _, header_flags, _, command_bytes, payments, count, *_ = _HEADER.unpack_from(entry.entry)
    begin = _HEADER.size + command_bytes + payments * _PAYMENT_BYTES
    sent = np.frombuffer(entry.entry, TRANSFER, count, begin)
    outcomes = np.frombuffer(entry.outcomes, OUTCOME)
    rows = np.zeros(count, LOGGED)
    for name in ("id_hi", "id_lo", *CONTENT):
        rows[name] = sent[name]
    for name in ("status", *BALANCES):
        rows[name] = outcomes[name]
    rows["position"], rows["timestamp_ns"] = entry.position, entry.timestamp_ns
    rows["offset"] = np.arange(count)
    section = raft_pb2.Commands.FromString(entry.entry[_HEADER.size : _HEADER.size + command_bytes])
    for number, group in enumerate(section.groups, 1):
        rows["group"][group.first_transfer : group.first_transfer + group.transfers] = number
    rows["status"][outcomes["flags"] & HELD != 0] = HELD_FOR_REVIEW  # The status that replies report.
    if header_flags & _SCORED:
        _take_out_decisions(rows, sent["scoring"] & _DECISION_MASK)
    is_repeat = (outcomes["flags"] & DUPLICATE) != 0
    if len(aside):
        kept = ~(np.isin(rows["debit_account"], aside) & np.isin(rows["credit_account"], aside))
        return rows[kept], is_repeat[kept]
    return rows, is_repeat


def _take_out_decisions(rows: Records, decisions: Records) -> None:
    """Separate the leader's fraud decisions from the flags and time-out that the client sent."""
    rows["decision"] = decisions
    held = np.isin(decisions, FRAUD_HOLDS)
    rows["flags"][held] &= ~np.uint16(PENDING)
    rows["timeout_s"][held] = 0


def resolve(caller: Caller, ids: Sequence[int]) -> int:
    """Look up the IDs with an unknown outcome at the leader, and return how many the ledger has."""
    applied = 0
    for page in chunks(ids, _PAGE):
        request = ledger_pb2.LookupTransfersRequest(ids=[number.to_bytes(16, "big") for number in page])
        found = ask_leader(caller, request)
        applied += sum(one.result.status != STATUS_NOT_FOUND for one in found.transfers)
    return applied


def read_payments(caller: Caller, layout: Layout, problems: list[str]) -> dict[str, list[PaymentEvent]]:
    """Return every reachable node's payment events up to a common position, and add a problem for each other node."""
    upto = max(_applied(caller, layout), default=0)
    seen: dict[str, list[PaymentEvent]] = {}
    for node_id in layout.node_ids:
        stub = feed_pb2_grpc.FeedServiceStub(caller.channel(layout.api_address(node_id)))
        request = feed_pb2.FollowRequest(payments=True, only_stored=True)
        try:
            pages = stub.Follow(request, timeout=_EXPORT_TIMEOUT_S)
            seen[node_id] = [_seen(event) for page in pages for event in page.events if event.position <= upto]
        except grpc.RpcError as error:
            problems.append(f"{node_id}: its payments cannot be read ({error})")
    return seen


def read_payments_and_reserved(
    caller: Caller, layout: Layout, accounts: list[int], problems: list[str]
) -> tuple[dict[str, list[PaymentEvent]], dict[int, int]]:
    """Read both for one moment. Held payments still expire after the traffic has stopped."""
    while True:
        reserved = read_reserved(caller, accounts)
        seen = read_payments(caller, layout, problems)
        if reserved == read_reserved(caller, accounts):
            return seen, reserved


def _seen(event: feed_pb2.Event) -> PaymentEvent:
    details, payment, outcome = event.payment, event.payment.payment, event.payment.outcome
    return PaymentEvent(
        event.position,
        event.offset,
        int.from_bytes(payment.payment_id, "big"),
        int(payment.kind),
        State(details.state),
        outcome.status_name,
        outcome.amount_minor,
        outcome.fee_minor,
        outcome.commission_minor,
        outcome.payee_fee_minor,
        outcome.payee_amount_minor,
        outcome.receipt,
        int.from_bytes(payment.original_payment_id, "big"),
        details.payer_account,
        details.payee_account,
        outcome.duplicate,
    )


def read_holdings(caller: Caller, accounts: Iterable[int]) -> dict[int, int]:
    """Return each account's balance, including reserved money, using linearizable reads."""
    return {one.account_number: one.balance_minor for one in read_accounts(caller, accounts)}


def read_reserved(caller: Caller, accounts: Iterable[int]) -> dict[int, int]:
    """Return each account's reserved money, using linearizable reads."""
    return {one.account_number: one.balance_minor - one.available_minor for one in read_accounts(caller, accounts)}


def read_accounts(caller: Caller, accounts: Iterable[int]) -> Iterator[ledger_pb2.Account]:
    for page in chunks(sorted(accounts), _PAGE):
        yield from ask_leader(caller, ledger_pb2.LookupAccountsRequest(account_numbers=page)).accounts


class StateComparison(Activity):
    def __init__(self, layout: Layout, caller: Caller) -> None:
        super().__init__()
        self._layout, self._caller = layout, caller
        self._seen: dict[int, tuple[str, bytes]] = {}  # By position: the first node to report it, and its hash.
        self._shared: set[int] = set()
        self.problems: list[str] = []

    @property
    def positions(self) -> int:
        """Return the number of positions for which more than one node reported a hash."""
        return len(self._shared)

    async def run(self) -> None:
        while not self._stopping.is_set():
            await asyncio.to_thread(self._ask_all)
            await self.pause(COMPARE_EVERY_S)

    def _ask_all(self) -> None:
        """Ask each reachable node for its state hash at the newest position that all of them have passed."""
        states = node_statuses(self._layout, self._caller)
        passed = min((state.applied_position for state in states.values() if state), default=0)
        for node_id, state in states.items():
            if state and passed > 1:
                self._ask(node_id, passed - 1)

    def _ask(self, node_id: str, position: int) -> None:
        address, request = self._layout.api_address(node_id), admin_pb2.GetStateHashRequest(position=position)
        try:
            answer = self._caller.one(address, method_for(request), request, timeout_s=_COMPARE_TIMEOUT_S)
        except KibubuError:
            return
        if answer.state_hash_position:
            self.note(node_id, answer.state_hash_position, answer.state_hash)

    def note(self, node_id: str, position: int, state_hash: bytes) -> None:
        first, known = self._seen.setdefault(position, (node_id, state_hash))
        if first == node_id:
            return
        self._shared.add(position)
        if known != state_hash:
            self.problems.append(f"{node_id} has another state at position {position} than {first}")
