"""Known bugs by name, each one guard taken out of the honest code: the simulator must find every one of them.

They are switched on in tests only, by `switched_on`, and off again behind it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from node.consensus import follower
from node.consensus.clocks import Clocks
from node.consensus.contract import ProposalStatus
from node.consensus.core import SafeRaft
from node.consensus.engine import RaftEngine
from node.consensus.interfaces import RaftLog as RaftLogSeam
from node.consensus.leader import Leader
from node.consensus.messages import Append, AppendReply, Vote
from node.ledger import ruleset, state, usage
from node.ledger.state import LedgerState
from node.ledger.tiers import Tiers
from node.service.rpc.admission import Admission
from node.service.rpc.raft_waits import ReadBarrier
from node.storage.books.ledger_db import LedgerDb
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.scrub import Scrubber
from node.storage.incoming import Incoming
from node.storage.journal.groups import GroupLocation, State
from node.storage.journal.member import Member, PeerRun
from node.storage.journal.raft_log import RaftLog
from node.storage.journal.segments import Segments
from tests.consensus.canaries import (
    AppliesFromTheStart,
    CommitsOldTerms,
    CompactsBeyondDurable,
    CountsEveryVote,
    CountsNonVoters,
    CountsOldAcknowledgements,
    DiscardsAtStepDown,
    EarlyPromises,
    KeepsOldProofs,
    PromisesBeforeSync,
    PromotesUnproven,
    ReadsWithoutNoop,
    ReadsWithoutQuorum,
    VotesAfterDiskLoss,
    as_core,
)
from tests.simulation.disk import DiskFailedError, SimDisk
from tests.simulation.files import HostFile, HostFolder
from tests.simulation.platform import planted

Patch = Callable[[ExitStack], None]


@as_core
class AcknowledgesBeforeSync(EarlyPromises):
    kind = AppendReply


@as_core
class VotesBeforeSync(EarlyPromises):
    kind = Vote


@as_core
class ReadyBeforeNoop(Leader):
    def is_ready(self) -> bool:
        return self._raft.is_leader()


@as_core
class AnswersWhenAppended(Leader):
    """A caller hears that its entry is committed as soon as this node has it."""

    def settle(self) -> None:
        if self._raft.is_leader() and self._log.last_index > self._raft.commit_index():
            self._raft._SyncObj__raftCommitIndex = self._log.last_index
        super().settle()


def _patched(owner: Any, name: str, new: Any) -> Patch:
    def enter(stack: ExitStack) -> None:
        stack.enter_context(patch.object(owner, name, new))

    return enter


def _always_truncate(log: RaftLogSeam, first: int, entries: Any) -> int:
    return 0


def _commit_to_last_index(commit_index: int, match_index: int, last_index: int) -> int:
    return min(commit_index, last_index)


_append_entries = follower.append_entries


def _acknowledge_to_last_index(log: RaftLogSeam, message: Append, commit_index: int) -> tuple[bool, int]:
    success, match_index = _append_entries(log, message, commit_index)
    return success, log.last_index if success else match_index


_state = RaftLog._state


def _forget_vote(log: RaftLog) -> State:
    return _state(log)._replace(voted_for="")


_sync = RaftLog.sync


def _go_on_after_failed_sync(log: RaftLog) -> None:
    try:
        _sync(log)
    except DiskFailedError:
        log._failed = False


def _no_sync(file: Any) -> None:
    pass


_append = Segments.append


def _note_before_sync(files: Segments, *content: Any) -> GroupLocation:
    """What is noted as synced is on its way at best: after a crash a torn write looks like damage."""
    files._note.take(files.number + 1)
    return _append(files, *content)


_disk_init = SimDisk.__init__


def _lying_disk(disk: SimDisk, *args: Any) -> None:
    _disk_init(disk, *args)
    disk.unsynced_max = 30


def _disk_that_lies_to_the_leader(disk: SimDisk, *args: Any) -> None:
    _lying_disk(disk, *args)
    disk.lies_to = lambda process: hasattr(process, "engine") and process.engine.core.raft.is_leader()


_settle = Incoming._settle


def _settle_without_sync(incoming: Incoming, upto: int) -> None:
    with patch.object(HostFile, "sync", _no_sync):
        _settle(incoming, upto)


_error = Admission._error


def _unknown_is_refused(admission: Admission, status: ProposalStatus) -> Callable[[], Exception]:
    known = ProposalStatus.REFUSED_NOT_LEADER if status is ProposalStatus.UNKNOWN else status
    return _error(admission, known)


async def _read_at_once(barrier: ReadBarrier) -> int:
    return barrier._consensus.status().applied_position


def _find_in_memory_only(store: LedgerStore, words: Any, out: Any) -> None:
    if store._flushing is not None:
        store._flushing.ids.find_ids(words, out)


_apply = LedgerState.apply


def _apply_with_own_clock(state: LedgerState, *args: Any) -> Any:
    state.timestamp_ns += id(state) % 3
    return _apply(state, *args)


def _same_bytes(words: Any, i: int, _: int, others: Any, j: int, __: int) -> bool:
    return bool((words[i] == others[j]).all())


def _rows_without_day_limits(tiers: Tiers, timestamp_ns: int) -> Any:
    since_ns, until_ns, rows = _TIER_ROWS(tiers, timestamp_ns)
    rows[:, usage.DAY] = usage.NO_LIMIT
    return since_ns, until_ns, rows


_TIER_ROWS = Tiers._rows


_write = LedgerDb.write


def _write_without_pending(database: LedgerDb, checkpoint: Any) -> None:
    _write(database, replace(checkpoint, pending={}))


def _write_without_rows(database: LedgerDb, checkpoint: Any) -> None:
    rows = checkpoint.rows
    _write(database, replace(checkpoint, rows=replace(rows, numbers=rows.numbers[:-1], rows=rows.rows[:-1])))


def _only_lives_count(member: Member, peer: str, seen: PeerRun) -> bool:
    """A copy of a running node has the life that the node has."""
    known = member.peers.get(peer)
    return known is not None and _is_outdated(member, peer, replace(seen, began=()))


_is_outdated = Member.is_outdated


def _one_sync_more(log: RaftLog) -> int:
    """Tells of a sync that has not returned: if it never does, the node is taken for an older copy of itself."""
    return log._files().number + 1


def _install_without_suffix(log: RaftLog, position: int, term: int) -> None:
    """Forgets what follows the snapshot, though it may have been acknowledged."""
    if log.last_index > log.base_index:
        log.truncate(log.base_index + 1)
    _install(log, position, term)


_install = RaftLog.install

CORES: dict[str, type[SafeRaft]] = {
    "acknowledge_before_sync": AcknowledgesBeforeSync,
    "vote_before_sync": VotesBeforeSync,
    "sync_after_send": PromisesBeforeSync,
    "acknowledgement_without_term": CountsOldAcknowledgements,
    "duplicate_votes": CountsEveryVote,
    "commit_of_old_terms": CommitsOldTerms,
    "commit_when_appended": AnswersWhenAppended,
    "read_without_quorum": ReadsWithoutQuorum,
    "read_without_noop": ReadsWithoutNoop,
    "compaction_beyond_durable": CompactsBeyondDurable,
    "discard_at_step_down": DiscardsAtStepDown,
    "apply_twice_after_restart": AppliesFromTheStart,
    "ready_before_noop": ReadyBeforeNoop,
    "votes_after_disk_loss": VotesAfterDiskLoss,
    "counts_non_voters": CountsNonVoters,
    "promotes_unproven": PromotesUnproven,
    "keeps_old_proofs": KeepsOldProofs,
}
PATCHES: dict[str, Patch] = {
    "truncate_always": _patched(follower, "first_new", _always_truncate),
    "commit_to_last_index": _patched(follower, "verified_commit", _commit_to_last_index),
    "acknowledgement_to_last_index": _patched(follower, "append_entries", _acknowledge_to_last_index),
    "vote_not_durable": _patched(RaftLog, "_state", _forget_vote),
    "goes_on_after_failed_sync": _patched(RaftLog, "sync", _go_on_after_failed_sync),
    "journal_data_not_synced": _patched(HostFile, "sync", _no_sync),
    "journal_names_not_synced": _patched(HostFolder, "sync", _no_sync),
    "last_group_not_written_again": _patched(Segments, "_write_again", lambda files, newest: None),
    "snapshot_not_synced": _patched(Incoming, "_settle", _settle_without_sync),
    "journal_notes_before_sync": _patched(Segments, "append", _note_before_sync),
    "journal_never_synced": _patched(SimDisk, "__init__", _lying_disk),
    "leader_counts_unsynced": _patched(SimDisk, "__init__", _disk_that_lies_to_the_leader),
    "unknown_is_refused": _patched(Admission, "_error", _unknown_is_refused),
    "read_at_once": _patched(ReadBarrier, "__call__", _read_at_once),
    "ids_forgotten_at_checkpoint": _patched(LedgerStore, "find_ids", _find_in_memory_only),
    "own_clock_in_apply": _patched(LedgerState, "apply", _apply_with_own_clock),
    "checkpoint_without_pending": _patched(LedgerDb, "write", _write_without_pending),
    "checkpoint_without_a_row": _patched(LedgerDb, "write", _write_without_rows),
    "day_limits_not_judged": _patched(Tiers, "_rows", _rows_without_day_limits),
    "held_is_another_content": _patched(state, "is_same", _same_bytes),
    "snapshot_drops_suffix": _patched(RaftLog, "install", _install_without_suffix),
    "scrubber_never_looks": _patched(Scrubber, "_pass", lambda scrubber: iter(())),
    "older_running_copy_accepted": _patched(Member, "is_outdated", _only_lives_count),
    "goes_by_its_own_clock": _patched(Clocks, "time_ns", lambda clocks: clocks._clock.time_ns()),
    "syncs_told_too_early": _patched(RaftLog, "syncs", property(_one_sync_more)),
    "rules_too_early": _patched(RaftEngine, "rules_known", lambda engine: ruleset.NEWEST),
    "older_folder_accepted": _patched(Member, "is_outdated", lambda member, peer, seen: False),
}
NAMES = (*CORES, *PATCHES)


@contextmanager
def switched_on(name: str) -> Iterator[type[SafeRaft]]:
    """The engine's core with this bug in it; "" = the honest one."""
    with ExitStack() as stack:
        if name in PATCHES:
            PATCHES[name](stack)
        elif name in planted.FAULTS:
            planted.plant(name, stack)
        elif name and name not in CORES:
            raise KeyError(f"there is no canary {name!r}; there are {', '.join(NAMES)}")
        yield CORES.get(name, SafeRaft)
