"""What the agreed log says has happened, in plain objects. The products' invariants are checked against it."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass

from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, Column
from node.ledger.entry import decode_entry
from node.ledger.records import TransferFlag
from node.ledger.statuses import TransferCode
from node.payments.prices import TAX_MARK
from node.storage.books.personal_data import split_keys
from tests.simulation.book import UTC_OFFSET_S

POSTED, RESERVED, VOIDED = "posted", "reserved", "voided"


def day_of(time_ns):
    return (time_ns // 10**9 + UTC_OFFSET_S) // 86_400


@dataclass(eq=False)
class Move:
    """A transfer that the ledger accepted. A reservation stays one move, whose state changes."""

    position: int
    day: int
    debit: int
    credit: int
    amount_minor: int
    code: int
    group: int
    reference: int
    narrative: bytes
    state: str
    expiry_ns: int
    is_from_frozen: bool
    time_ns: int
    swapped_ns: int  # the payer's last SIM swap before this move
    is_explained: bool = False
    has_expired: bool = False
    end_position: int = 0  # of a reservation's post or void


def net(moves):
    """Return by how much these moves change each account, once they are posted."""
    changes = Counter()
    for one in moves:
        changes[one.debit] -= one.amount_minor
        changes[one.credit] += one.amount_minor
    return {account: minor for account, minor in changes.items() if minor}


class Journal:
    def __init__(self):
        self.moves, self.by_group, self.frozen = [], defaultdict(list), set()
        self.payments = []  # ID, position and record of every decided payment
        self.documents = defaultdict(list)  # by kind and key: the day and the body of each version
        self.closed = {}  # by account: the position of its closing
        self.swaps = {}  # by account: the time of its last SIM swap
        self.position = self.today = self.now_ns = 0
        self._reserved = {}

    def note(self, entry, result, store):
        decoded, now_ns = decode_entry(split_keys(bytes(entry.data))[0]), result.timestamp_ns
        self.position, self.today, self.now_ns = entry.position, day_of(now_ns), now_ns
        for number in [number for number, one in self._reserved.items() if 0 < one.expiry_ns <= now_ns]:
            expired = self._reserved.pop(number)
            expired.state, expired.has_expired = VOIDED, True
        if decoded.commands:  # An entry's commands are applied before its transfers.
            flags = store.columns[: store.accounts_total + 1, Column.FLAGS]
            self.frozen = set((flags & AccountFlag.FROZEN).nonzero()[0].tolist())
            for account in (flags & AccountFlag.CLOSED).nonzero()[0].tolist():
                self.closed.setdefault(account, entry.position)
        commands = raft_pb2.Commands.FromString(decoded.commands).commands
        for command, outcome in zip(commands, result.commands, strict=True):
            if (put := command.put_document).kind and not outcome.status:
                self.documents[put.kind, put.key].append((self.today, put.body))
            if (many := command.put_documents).kind and not outcome.status:
                for key, body in zip(many.keys, many.bodies, strict=True):
                    self.documents[many.kind, key].append((self.today, body))
            if (swap := command.set_sim_swap_time).account_number and not outcome.status:
                self.swaps[swap.account_number] = swap.swapped_s * 10**9
        self.payments += [
            (int(one["id_hi"]) << 64 | int(one["id_lo"]), entry.position, one) for one in decoded.payments
        ]
        for record, (status, flags, *_) in zip(decoded.transfers.tolist(), result.replies.tolist(), strict=True):
            if not status and not flags:
                self._note_transfer(record, now_ns)

    def _note_transfer(self, record, now_ns):
        low, high, debit, credit, minor, ended_low, ended_high, group_low, group_high, reference, *rest = record
        timeout_s, _, code, flags, _, narrative = rest
        if flags & (TransferFlag.POST | TransferFlag.VOID):
            ended = self._reserved.pop(ended_high << 64 | ended_low)
            ended.end_position = self.position
            ended.state, ended.amount_minor = (
                POSTED if flags & TransferFlag.POST else VOIDED,
                minor or ended.amount_minor,
            )
            return
        move = Move(
            self.position, self.today, debit, credit, minor, code, group_high << 64 | group_low, reference,
            narrative.rstrip(b"\0"), RESERVED if flags & TransferFlag.PENDING else POSTED,
            timeout_s and now_ns + timeout_s * 10**9, debit in self.frozen, now_ns, self.swaps.get(debit, 0),
        )  # fmt: skip
        self.moves.append(move)
        if code != TransferCode.PROTECTION_WAIT:  # A wait names its payment, but is none of its legs.
            self.by_group[move.group].append(move)
        if move.state == RESERVED:
            self._reserved[high << 64 | low] = move

    def about(self, narrative):
        """Return the moves with this narrative, and the taxes beside them, whose narratives are their names."""
        groups = {one.group for one in self.moves if one.narrative == narrative}
        return [
            one
            for one in self.moves
            if one.narrative == narrative or (one.group in groups and one.reference == TAX_MARK)
        ]

    def of(self, account):
        return [one for one in self.moves if account in (one.debit, one.credit)]

    def available_minor(self, account):
        moves = (
            one for one in self.of(account) if one.state == POSTED or (one.state, one.debit) == (RESERVED, account)
        )
        return net(moves).get(account, 0)
