"""Applies atomic groups: document writes and transfers that all take effect, or none does.

A group without transfers is applied at its place among the entry's commands. A group with transfers is checked after
all commands, and its documents are written once its transfers have succeeded. If two such groups of one entry write the
same document, the second is refused.

A refused group uses up its request IDs and its transfer IDs, like any refusal. Another attempt needs new ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.ledger import layout
from node.ledger.documents import READ_BY_LEDGER, next_document
from node.ledger.entry import MalformedEntryError
from node.ledger.history import Document, History, Int64s
from node.ledger.statuses import CommandStatus, Status

_STATUS_MASK = 0xFFFF
_OK, _FAILED = CommandStatus.OK, (CommandStatus.GROUP_FAILED, 0)
Result = tuple[CommandStatus, int]  # of a write, with the document's version afterwards


class Group(NamedTuple):
    """The offsets of a group's members in their entry."""

    commands: slice
    transfers: slice

    @property
    def has_transfers(self) -> bool:
        return bool(self.transfers.start < self.transfers.stop)

    def failed(self) -> list[Result]:
        return [_FAILED] * int(self.commands.stop - self.commands.start)


def groups_in(section: raft_pb2.Commands, transfers: int) -> list[Group]:
    """Return an entry's groups. Raise MalformedEntryError if they overlap or lie outside the entry."""
    groups, command_at, transfer_at, commands = [], 0, 0, len(section.commands)
    for one in section.groups:
        if not one.commands or one.first_command < command_at or one.first_transfer < transfer_at:
            raise MalformedEntryError("an atomic group has no command, or overlaps the group before it")
        command_at, transfer_at = one.first_command + one.commands, one.first_transfer + one.transfers
        if command_at > commands or transfer_at > transfers:
            raise MalformedEntryError("an atomic group ends outside its entry")
        groups.append(Group(slice(one.first_command, command_at), slice(one.first_transfer, transfer_at)))
    return groups


def check_writes(
    history: History,
    commands: Sequence[raft_pb2.Command],
    taken: set[tuple[str, str]],
    position: int,
    timestamp_ns: int,
) -> tuple[list[Document], list[Result]]:
    """Return the documents that a group would write, or none if it is refused, and the result of each write.

    `taken` names the documents that other groups may still write. This group's are added unless it is refused.
    """
    newest, documents, results = dict[tuple[str, str], Document](), list[Document](), list[Result]()
    for command in commands:
        found = next_document(history, newest, command.put_document, position, timestamp_ns)
        if not isinstance(found, Document):
            refusal = found
        elif (name := (found.kind, found.key)) in taken:
            refusal = CommandStatus.DOCUMENT_VERSION_DIFFERS, found.version - 1
        elif found.kind in READ_BY_LEDGER:  # These change the rules by which the group's own transfers are decided.
            refusal = CommandStatus.DOCUMENT_BREAKS_ITS_RULES, found.version - 1
        else:
            newest[name] = found
            documents.append(found)
            results.append((_OK, found.version))
            continue
        return [], [refusal if at == len(documents) else _FAILED for at in range(len(commands))]
    taken.update(newest)
    return documents, results


def for_kernel(words: Int64s, passed: Sequence[Group], refused: Sequence[Group]) -> Int64s:
    """Return a copy of the transfers in which each passed group is one chain, and those of refused groups are invalid.

    The log keeps the original flags, by which its readers tell one payment's transfers from the next.
    """
    words = words.copy()
    for group in passed:
        words[group.transfers.start : group.transfers.stop - 1, layout.W_CODE_FLAGS] |= layout.LINKED << 16
    for group in refused:
        words[group.transfers, layout.AMOUNT] = -1
    words.flags.writeable = False  # Otherwise the kernel would be compiled for a second type.
    return words


def name_refusals(outcomes: Int64s, refused: Sequence[Group]) -> None:
    """Replace the status that the kernel gave to the transfers which `for_kernel` made invalid."""
    for group in refused:
        statuses = outcomes[group.transfers, layout.O_STATUS]
        is_marked = statuses & _STATUS_MASK == Status.AMOUNT_MUST_NOT_BE_NEGATIVE
        statuses[is_marked] += Status.LINKED_CHAIN_FAILED - Status.AMOUNT_MUST_NOT_BE_NEGATIVE


def have_moved(outcomes: Int64s, groups: Sequence[Group]) -> list[bool]:
    """Return for each group whether this entry applied its transfers. A chain's first member answers for all."""
    firsts = outcomes[np.array([group.transfers.start for group in groups], np.int64), layout.O_STATUS]
    moved: list[bool] = (firsts & (_STATUS_MASK | layout.DUPLICATE) == layout.OK).tolist()
    return moved
