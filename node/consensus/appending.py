"""Implements the follower's side of log replication: how an Append changes the log, and what the reply reports."""

from __future__ import annotations

from collections.abc import Sequence

from node.consensus.interfaces import FatalRaftError, RaftLog
from node.consensus.messages import Append


def first_new(log: RaftLog, first: int, entries: Sequence[tuple[int, bytes]]) -> int:
    """Return how many of the entries the log already has.

    Only an entry that differs may cause truncation. A late or repeated message that is shorter than the log must not
    remove entries that have been acknowledged since.
    """
    for offset, (term, _) in enumerate(entries):
        if log.term_at(first + offset) != term:
            return offset
    return len(entries)


def verified_commit(commit_index: int, match_index: int, last_index: int) -> int:
    """Return the leader's commit index, capped at the last entry that this message verified.

    The rest of this node's log may be from an older term, so `last_index` is deliberately ignored.
    """
    return min(commit_index, match_index)


def append_entries(log: RaftLog, message: Append, commit_index: int) -> tuple[bool, int]:
    """Append the message's entries, truncating only on a conflict. Return `success` and `match_index` for the reply."""
    prev_index, prev_term, entries = message.prev_index, message.prev_term, message.entries
    match_index = prev_index + len(entries)
    if prev_index < log.base_index:  # entries up to the base are committed, so they match
        entries = entries[log.base_index - prev_index :]
        prev_index, prev_term = log.base_index, log.term_at(log.base_index) or 0
    if log.term_at(prev_index) != prev_term:
        return False, _hint(log, prev_index, commit_index)
    known = first_new(log, prev_index + 1, entries)
    entries = entries[known:]
    first = prev_index + 1 + known
    if entries and first <= log.last_index:
        if first <= commit_index:
            raise FatalRaftError(
                f"the leader of term {message.term} sent an entry that conflicts with committed entry {first}"
            )
        log.truncate(first)
    for term, data in entries:
        log.append(term, data)
    return True, match_index


def _hint(log: RaftLog, prev_index: int, commit_index: int) -> int:
    """Return the index at which the leader should next look for a match, so that it needs few round trips.

    That is the end of this log, or the index before the whole conflicting term. It is never below the commit index,
    because the leader certainly has those entries.
    """
    if prev_index > log.last_index:
        return log.last_index
    return max(commit_index, log.first_index_of_term(prev_index) - 1)
