"""Runs the commands of one log entry: in order, each only once for its request ID, and those of a group together.

An atomic group consists of document writes and transfers that all take effect, or none does.

A group without transfers is applied at its place among the entry's commands. A group with transfers is checked after
all commands, and its documents are written once its transfers have succeeded. If two such groups of one entry write the
same document, the second is refused.

A refused group uses up its request IDs and its transfer IDs, like any refusal. Another attempt needs new ones.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple

from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import layout
from node.ledger.commands import Accounts, apply_command, content_of, is_request_id
from node.ledger.documents import READ_BY_LEDGER, next_document, next_documents, put_document
from node.ledger.entry import MalformedEntryError
from node.ledger.history import ByKey, CommandOutcome, Document, Facts, History, Int64s, StoredCommand
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import CommandStatus, Status

_STATUS_MASK = 0xFFFF
_OK, _FAILED = CommandStatus.OK, (CommandStatus.GROUP_FAILED, 0)
Result = tuple[CommandStatus, int]  # of a write, with its last document's version afterwards
Writes = tuple[list[tuple[str, ByKey]], list[Result]]  # each command's kind and documents, and each one's result
Claimed = defaultdict[str, set[str]]  # keys by kind


class Group(NamedTuple):
    """The offsets of a group's members in their entry."""

    commands: slice
    transfers: slice

    @property
    def has_transfers(self) -> bool:
        return bool(self.transfers.start < self.transfers.stop)

    def failed(self) -> list[Result]:
        return [_FAILED] * int(self.commands.stop - self.commands.start)


def _groups_in(section: raft_pb2.Commands, transfers: int) -> list[Group]:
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


def _check_group_writes(
    history: History, commands: Sequence[raft_pb2.Command], claimed: Claimed | None, position: int, timestamp_ns: int
) -> Writes:
    """Return the documents that a group would write, or none if it is refused, and the result of each write.

    `claimed` names the documents that other groups may still write. This group's are added unless it is refused.
    """
    newest: defaultdict[str, ByKey] = defaultdict(dict)
    documents, results = [], []
    for command in commands:
        if command.HasField("put_documents"):
            kind = (many := command.put_documents).kind
            found = next_documents(history, newest[kind], many, position, timestamp_ns)
        else:
            kind = (put := command.put_document).kind
            single = next_document(history, newest[kind], put, position, timestamp_ns)
            found = {single.key: single} if isinstance(single, Document) else single
        if isinstance(found, tuple):
            refusal = found
        else:
            newest[kind] |= found
            last = next(reversed(found.values()))
            if claimed and not claimed[kind].isdisjoint(found):
                refusal = CommandStatus.DOCUMENT_VERSION_DIFFERS, last.version - 1
            elif kind in READ_BY_LEDGER:  # These change the rules by which the group's own transfers are decided.
                refusal = CommandStatus.DOCUMENT_BREAKS_ITS_RULES, last.version - 1
            else:
                documents.append((kind, found))
                results.append((_OK, last.version))
                continue
        return [], [refusal if at == len(results) else _FAILED for at in range(len(commands))]
    if claimed is not None:
        for kind, found in documents:
            claimed[kind].update(found)
    return documents, results


def groups_for_kernel(words: Int64s, passed: Sequence[Group], refused: Sequence[Group]) -> Int64s:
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


def name_group_refusals(outcomes: Int64s, refused: Sequence[Group]) -> None:
    """Replace the status that the kernel gave to the transfers which `groups_for_kernel` made invalid."""
    for group in refused:
        statuses = outcomes[group.transfers, layout.O_STATUS]
        is_marked = statuses & _STATUS_MASK == Status.AMOUNT_MUST_NOT_BE_NEGATIVE
        statuses[is_marked] += Status.LINKED_CHAIN_FAILED - Status.AMOUNT_MUST_NOT_BE_NEGATIVE


def _groups_have_moved(outcomes: Int64s, groups: Sequence[Group]) -> list[bool]:
    """Return for each group whether this entry applied its transfers. A chain's first member answers for all."""
    mask = _STATUS_MASK | layout.DUPLICATE
    return [outcomes.item(group.transfers.start, layout.O_STATUS) & mask == layout.OK for group in groups]


class EntryCommands:
    """Call `begin` before the entry's transfers are applied, and `finish` after them."""

    def __init__(
        self, accounts: Accounts, history: History, facts: Facts, packed: bytes, transfers: int, position: int,
        timestamp_ns: int,
    ) -> None:  # fmt: skip
        self._accounts, self._history, self._facts = accounts, history, facts
        self._position, self._timestamp_ns = position, timestamp_ns
        section = raft_pb2.Commands.FromString(packed)
        # Older nodes ignore the groups, so every node must until all are upgraded.
        self._groups = _groups_in(section, transfers) if accounts.tiers.rules >= ATOMIC_GROUPS else []
        self._commands = section.commands[:]
        self._written = raft_pb2.WrittenCommands.FromString(packed).commands[:]
        self._ids = [command.request_id for command in self._commands]
        self._are_new = _are_valid_and_new(history, self._ids)
        self._outcomes = [CommandOutcome(CommandStatus.GROUP_FAILED, 0, position, timestamp_ns)] * len(self._ids)
        self.passed: list[Group] = []  # the groups that their transfers will decide
        self.refused: list[Group] = []  # the groups whose transfers must fail
        self._writes: list[Writes] = []  # of each passed group

    def begin(self) -> None:
        """Apply everything that depends on no transfer, and check the writes of the other groups."""
        done, waiting = 0, []
        for group in self._groups:
            self._apply_each(range(done, group.commands.start))
            done = group.commands.stop
            if not (self._are_new or self._has_new_ids(group)):
                self._refuse_each(range(group.commands.start, done))
                self.refused.append(group)
            elif group.has_transfers:
                waiting.append(group)
            else:
                self._store(group, *self._check(group))
        self._apply_each(range(done, len(self._commands)))
        claimed: Claimed = defaultdict(set)
        for group in waiting:
            documents, results = self._check(group, claimed)
            if documents:
                self.passed.append(group)
                self._writes.append((documents, results))
            else:
                self.refused.append(group)
                self._store(group, documents, results)

    def finish(self, transfer_outcomes: Int64s) -> list[CommandOutcome]:
        """Write the documents of the groups whose transfers succeeded, and return every command's outcome."""
        moved = _groups_have_moved(transfer_outcomes, self.passed) if self.passed else []
        for group, has_moved, writes in zip(self.passed, moved, self._writes, strict=True):
            self._store(group, *(writes if has_moved else ([], group.failed())))
        return self._outcomes

    def _apply_each(self, offsets: range) -> None:
        accounts, history, facts, timestamp_ns = self._accounts, self._history, self._facts, self._timestamp_ns
        for at in offsets:
            if not self._are_new and self._answer_by_id(at):
                continue
            command = self._commands[at]
            if (action := command.WhichOneof("action")) == "put_document":
                result = put_document(accounts, history, facts, command.put_document, self._position, timestamp_ns)
            elif action == "put_documents":
                alone = Group(slice(at, at + 1), slice(0, 0))
                self._store(alone, *self._check(alone))
                continue
            else:
                result = apply_command(accounts, history, facts, command, action, timestamp_ns)
            self._remember(at, (result,))

    def _refuse_each(self, offsets: range) -> None:
        for at in offsets:
            if not self._answer_by_id(at):
                self._remember(at, [_FAILED])

    def _answer_by_id(self, at: int) -> bool:
        """Decide a command whose request ID is invalid or used, and return whether it was. A retry gets its outcome."""
        if not is_request_id(self._ids[at]):
            outcome = self._refusal(CommandStatus.REQUEST_ID_MUST_NOT_BE_ZERO)
        elif (first := self._history.remembered(self._ids[at])) is None:
            return False
        elif first.content_hash != content_of(self._written[at]):
            outcome = self._refusal(CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST)
        else:
            outcome = (
                replace(first.outcome, status=CommandStatus.EXISTS) if first.outcome.status is _OK else first.outcome
            )
        self._outcomes[at] = outcome
        return True

    def _refusal(self, status: CommandStatus) -> CommandOutcome:
        return CommandOutcome(status, 0, self._position, self._timestamp_ns)

    def _has_new_ids(self, group: Group) -> bool:
        """A later command must not share an ID either: it could run first, but redo.py gives an ID to the earliest."""
        remembered, uses = self._history.remembered, self._uses
        return all(is_request_id(one) and uses[one] == 1 and not remembered(one) for one in self._ids[group.commands])

    @cached_property
    def _uses(self) -> Counter[bytes]:
        return Counter(self._ids)

    def _check(self, group: Group, claimed: Claimed | None = None) -> Writes:
        commands = self._commands[group.commands]
        return _check_group_writes(self._history, commands, claimed, self._position, self._timestamp_ns)

    def _store(self, group: Group, documents: Sequence[tuple[str, ByKey]], results: Sequence[Result]) -> None:
        for kind, by_key in documents:
            self._facts.set_documents(kind, by_key)
        self._remember(group.commands.start, results)

    def _remember(self, first: int, results: Sequence[Result]) -> None:
        for at, (status, number) in enumerate(results, first):
            self._outcomes[at] = outcome = CommandOutcome(status, number, self._position, self._timestamp_ns)
            self._facts.remember(self._ids[at], StoredCommand(content_of(self._written[at]), outcome))


def _are_valid_and_new(history: History, request_ids: list[bytes]) -> bool:
    """Check all IDs at once. After False, each must be checked separately."""
    are_valid = set(map(len, request_ids)) == {16} and is_request_id(min(request_ids))
    return are_valid and len(set(request_ids)) == len(request_ids) and not history.may_remember_any(request_ids)
