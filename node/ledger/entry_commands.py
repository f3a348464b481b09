"""Runs the commands of one log entry: in order, each only once for its request ID, and those of a group together."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import cached_property

from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import groups
from node.ledger.commands import Accounts, apply_command, content_of, is_request_id
from node.ledger.documents import put_document
from node.ledger.entry import Entry
from node.ledger.groups import Group, Result
from node.ledger.history import CommandOutcome, Document, Facts, History, Int64s, StoredCommand
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import CommandStatus as C

_CHECKED_TOGETHER_MIN = 4  # with fewer commands, it is cheaper to look up each request ID


class EntryCommands:
    """Call `begin` before the entry's transfers are applied, and `finish` after them."""

    def __init__(
        self, accounts: Accounts, history: History, facts: Facts, entry: Entry, position: int, timestamp_ns: int
    ) -> None:
        self._accounts, self._history, self._facts = accounts, history, facts
        self._position, self._timestamp_ns = position, timestamp_ns
        section = raft_pb2.Commands.FromString(entry.commands)
        # Older nodes ignore the groups, so every node must until all are upgraded.
        self._groups = groups.groups_in(section, len(entry.transfers)) if accounts.tiers.rules >= ATOMIC_GROUPS else []
        self._commands = section.commands[:]
        self._written = raft_pb2.WrittenCommands.FromString(entry.commands).commands[:]
        self._ids = [command.request_id for command in self._commands]
        self._are_new = len(self._ids) >= _CHECKED_TOGETHER_MIN and _are_valid_and_new(history, self._ids)
        self._outcomes = [CommandOutcome(C.GROUP_FAILED, 0, position, timestamp_ns)] * len(self._ids)
        self.passed: list[Group] = []  # the groups that their transfers will decide
        self.refused: list[Group] = []  # the groups whose transfers must fail
        self._writes: list[tuple[list[Document], list[Result]]] = []  # of each passed group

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
                self._store(group, *self._check(group, set()))
        self._apply_each(range(done, len(self._commands)))
        taken = set[tuple[str, str]]()
        for group in waiting:
            documents, results = self._check(group, taken)
            if documents:
                self.passed.append(group)
                self._writes.append((documents, results))
            else:
                self.refused.append(group)
                self._store(group, documents, results)

    def finish(self, transfer_outcomes: Int64s) -> list[CommandOutcome]:
        """Write the documents of the groups whose transfers succeeded, and return every command's outcome."""
        moved = groups.have_moved(transfer_outcomes, self.passed) if self.passed else []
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
            else:
                result = apply_command(accounts, history, facts, command, action, timestamp_ns)
            self._remember(at, (result,))

    def _refuse_each(self, offsets: range) -> None:
        for at in offsets:
            if not self._answer_by_id(at):
                self._remember(at, [(C.GROUP_FAILED, 0)])

    def _answer_by_id(self, at: int) -> bool:
        """Decide a command whose request ID is invalid or used, and return whether it was. A retry gets its outcome."""
        if not is_request_id(self._ids[at]):
            outcome = CommandOutcome(C.REQUEST_ID_MUST_NOT_BE_ZERO, 0, self._position, self._timestamp_ns)
        elif (first := self._history.remembered(self._ids[at])) is None:
            return False
        elif first.content_hash != content_of(self._written[at]):
            outcome = CommandOutcome(C.REQUEST_ID_USED_FOR_ANOTHER_REQUEST, 0, self._position, self._timestamp_ns)
        else:
            outcome = replace(first.outcome, status=C.EXISTS) if first.outcome.status is C.OK else first.outcome
        self._outcomes[at] = outcome
        return True

    def _has_new_ids(self, group: Group) -> bool:
        """A later command must not share an ID either: it could run first, but redo.py gives an ID to the earliest."""
        remembered, uses = self._history.remembered, self._uses
        return all(is_request_id(one) and uses[one] == 1 and not remembered(one) for one in self._ids[group.commands])

    @cached_property
    def _uses(self) -> Counter[bytes]:
        return Counter(self._ids)

    def _check(self, group: Group, taken: set[tuple[str, str]]) -> tuple[list[Document], list[Result]]:
        commands = self._commands[group.commands]
        return groups.check_writes(self._history, commands, taken, self._position, self._timestamp_ns)

    def _store(self, group: Group, documents: Sequence[Document], results: Sequence[Result]) -> None:
        for document in documents:
            self._facts.set_document(document)
        self._remember(group.commands.start, results)

    def _remember(self, first: int, results: Sequence[Result]) -> None:
        for at, (status, number) in enumerate(results, first):
            self._outcomes[at] = outcome = CommandOutcome(status, number, self._position, self._timestamp_ns)
            self._facts.remember(self._ids[at], StoredCommand(content_of(self._written[at]), outcome))


def _are_valid_and_new(history: History, request_ids: list[bytes]) -> bool:
    """Check all IDs at once. After False, each must be checked separately."""
    are_valid = set(map(len, request_ids)) == {16} and is_request_id(min(request_ids))
    return are_valid and len(set(request_ids)) == len(request_ids) and not history.may_remember_any(request_ids)
