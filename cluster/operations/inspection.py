"""Implements `kibubu status` and `kibubu verify`, which report the nodes' state and check and compare their ledgers."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial

from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from rich.table import Table

from kibubu_client.errors import KibubuError
from kibubu_shared.admin import progress
from kibubu_shared.admin.calls import Caller, method_for
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.health import has_not_begun, node_status, node_statuses

# A node is given about ten times the usual duration to verify its ledger.
VERIFY_S, VERIFY_ENTRY_S, VERIFY_TRANSFER_S, VERIFY_ACCOUNT_S = 600.0, 10e-3, 50e-6, 500e-6
CATCH_UP_S = 10.0  # Enough for a node that has just started, but not for one that is far behind.
_STATUS_TIMEOUT_S = 10.0  # Enough for a busy node, which would otherwise get an empty ledger's time limit.
_POLL_S = 0.05
_HASH_DIGITS = 12


Statuses = Mapping[str, admin_pb2.GetStatusResponse | None]  # None = the node does not answer
_Verified = admin_pb2.VerifyResponse | KibubuError


def status_table(layout: Layout, found: Statuses) -> Table:
    highest = max((status.commit_position for status in found.values() if status), default=0)
    table = Table(title="Kibubu cluster")
    table.add_column("node")
    for title in ("role", "term", "commit", "applied", "lag", "hash", "transfers", "TPS", "storage"):
        table.add_column(title, justify="left" if title in ("role", "hash", "storage") else "right")
    for node_id, status in found.items():
        if status is None:
            runs = not layout.is_local or processes.find_process(layout.pid_file(node_id)) is not None
            table.add_row(node_id, "does not answer" if runs else "not running", *["-"] * 8)
            continue
        table.add_row(
            node_id,
            status.role if status.voter else "joining",
            str(status.term),
            str(status.commit_position),
            str(status.applied_position),
            str(max(highest - status.applied_position, 0)),
            status.chain_hash.hex()[:_HASH_DIGITS],
            f"{status.transfers_total:,}",
            f"{status.transfers_per_second:,.0f}",
            status.storage + (f", {status.storage_free_bytes >> 30:,} GiB" if status.storage_free_bytes else ""),
        )
    return table


def payments_line(found: Statuses) -> str:
    """Return a line that says whether payments succeed, based on the leader's report and the nodes' free disk space."""
    answering = {node_id: status for node_id, status in found.items() if status is not None}
    short = [node_id for node_id, status in answering.items() if status.storage not in ("", "ok")]
    leaders = [node_id for node_id, status in answering.items() if status.role == "leader"]
    if not leaders:
        return f"payments: refused, {_why_nobody_leads(found, short)}"
    leader_id = max(leaders, key=lambda node_id: answering[node_id].term)
    summary = answering[leader_id].payments
    if leader_id in short:
        return f"payments: {summary or 'refused, the disks are nearly full'} ({', '.join(short)})"
    full = [node_id for node_id in short if answering[node_id].storage == "full"]
    if 2 * len(full) > len(found):
        return f"payments: not decided, most disks are full ({', '.join(full)})"
    summary = summary or f"not known, {leader_id} is the leader and runs an older release"
    return f"payments: {summary}" + (f"; disk space is low on {', '.join(short)}" if short else "")


def _why_nobody_leads(found: Statuses, short: list[str]) -> str:
    silent = [node_id for node_id, status in found.items() if status is None]
    if len(silent) == len(found):
        return "no node answers"
    if has_not_begun(found):
        return "no node has a ledger"
    if 2 * len(short) > len(found):  # Too few nodes can write to disk for an election.
        return f"no node leads, because the disks are nearly full ({', '.join(short)})"
    return "no node leads" + (f"; {', '.join(silent)}: no answer" if silent else "")


def services_line(layout: Layout) -> str:
    """Return a line that shows which processes other than the nodes are running."""
    if not layout.is_local:
        return "other services: Prometheus watches them, and `systemctl status 'kibubu-*'` lists those of one host"
    others = [name for name in layout.services if name not in layout.node_ids]
    states = {name: processes.find_process(layout.pid_file(name)) is not None for name in others}
    return "   ".join(f"{name} {'runs' if runs else 'not running'}" for name, runs in states.items())


@dataclass(slots=True)
class Verification:
    """The result of `verify`.

    Each line goes to `say` immediately, because a node with millions of accounts takes minutes.
    """

    say: Callable[[str], None] = lambda line: None
    lines: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    answers: dict[str, admin_pb2.VerifyResponse] = field(default_factory=dict)

    @property
    def ok(self) -> bool:
        return not self.problems

    def add(self, line: str) -> None:
        self.lines.append(line)
        self.say(line)


def verify(
    layout: Layout, caller: Caller, say: Callable[[str], None] = lambda line: None, *, together: bool = False
) -> Verification:
    """Have each node recompute its ledger, then compare the nodes' hashes at a position that all have applied.

    Verifying slows a node down, so the nodes run one at a time. Set `together` only when there is no traffic.
    """
    verdict = Verification(say)
    wait_for_followers(layout, caller)
    answers = verdict.answers
    ask, addresses = partial(_verified, caller), [layout.api_address(node_id) for node_id in layout.node_ids]
    found = _in_threads(ask, addresses) if together else map(ask, addresses)
    for node_id in progress.counted("nodes verified", layout.node_ids, len(layout.node_ids)):
        if isinstance(answer := next(found), KibubuError):
            verdict.problems.append(f"{node_id}: does not answer, or could not finish ({answer})")
            continue
        answers[node_id] = answer
        verdict.add(
            f"{node_id}: {answer.transfers:,} transfers in {answer.batches:,} batches, {answer.accounts:,} accounts, "
            f"recomputed up to position {answer.position}"
        )
        verdict.problems += [f"{node_id}: {problem}" for problem in answer.problems]
        if not answer.ok and not answer.problems:
            verdict.problems.append(f"{node_id}: verification failed, and the node reported no reason")
    _compare_hashes(layout, caller, with_history(answers, verdict), verdict)
    return verdict


def verify_timeout_s(size: admin_pb2.GetStatusResponse) -> float:
    """Return how long a node may take to verify. At low rates the log entries cost more than their few transfers."""
    entries = min(size.applied_position, size.transfers_total)  # A restore skips a great many positions.
    history_s = entries * VERIFY_ENTRY_S + size.transfers_total * VERIFY_TRANSFER_S
    return float(VERIFY_S + history_s + size.accounts_total * VERIFY_ACCOUNT_S)


def _verified(caller: Caller, address: str) -> _Verified:
    size = node_status(caller, address, timeout_s=_STATUS_TIMEOUT_S) or admin_pb2.GetStatusResponse()
    request, timeout_s = admin_pb2.VerifyRequest(), verify_timeout_s(size)
    try:
        return caller.one(address, lambda c: admin_pb2_grpc.AdminServiceStub(c).Verify, request, timeout_s=timeout_s)
    except KibubuError as error:
        return error


def _in_threads(ask: Callable[[str], _Verified], addresses: list[str]) -> Iterator[_Verified]:
    """Call all addresses in parallel, and yield the answers in the order of the addresses."""
    threads = ThreadPoolExecutor(len(addresses))
    answers = threads.map(ask, addresses)
    threads.shutdown(wait=False)
    return answers


def wait_for_followers(layout: Layout, caller: Caller) -> None:
    """Wait up to CATCH_UP_S until every reachable node has applied what was committed when the wait began."""
    committed, end_s = 0, time.monotonic() + CATCH_UP_S
    while time.monotonic() < end_s:
        found = node_statuses(layout, caller).values()
        committed = committed or max((status.commit_position for status in found if status), default=0)
        if all(status.applied_position >= committed for status in found if status):
            return
        time.sleep(_POLL_S)


def with_history(
    answers: dict[str, admin_pb2.VerifyResponse], verdict: Verification
) -> dict[str, admin_pb2.VerifyResponse]:
    """Return the answers of nodes that have applied any entry.

    The others have no hash chain, and position 0 means "now".
    """
    empty = [node_id for node_id, answer in answers.items() if not answer.position]
    if len(empty) < len(answers):
        verdict.problems += [f"{node_id}: has applied nothing yet, so nothing could be verified" for node_id in empty]
    return {node_id: answer for node_id, answer in answers.items() if answer.position}


def _compare_hashes(
    layout: Layout, caller: Caller, answers: dict[str, admin_pb2.VerifyResponse], verdict: Verification
) -> None:
    if len(answers) < 2:
        return
    position = min(answer.position for answer in answers.values())
    request = admin_pb2.GetStateHashRequest(position=position)
    hashes: dict[str, bytes] = {}
    for node_id, answer in answers.items():
        if answer.position == position:
            hashes[node_id] = answer.chain_hash
            continue
        try:
            found = caller.one(layout.api_address(node_id), method_for(request), request)
        except KibubuError as error:
            verdict.problems.append(f"{node_id}: returned no hash at position {position} ({error})")
            continue
        if not found.found:
            verdict.problems.append(f"{node_id}: has no hash at position {position}")
            continue
        hashes[node_id] = found.chain_hash
    verdict.problems += hash_problems(position, hashes)
    if len(hashes) == len(answers) and len(set(hashes.values())) == 1:
        short = next(iter(hashes.values())).hex()[:_HASH_DIGITS]
        verdict.add(f"{len(hashes)} nodes have the same hash {short} at position {position}")
    state = {n: a.state_hash for n, a in answers.items() if a.position == position and a.state_hash}
    if len(set(state.values())) > 1:
        verdict.problems.append(f"the account rows differ at position {position}: {', '.join(sorted(state))}")


def hash_problems(position: int, hashes: dict[str, bytes]) -> list[str]:
    if len(set(hashes.values())) <= 1:
        return []
    shown = ", ".join(f"{node_id} {value.hex()[:_HASH_DIGITS]}" for node_id, value in sorted(hashes.items()))
    return [f"the hash chains differ at position {position}: {shown}"]
