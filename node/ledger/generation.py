"""Generations of a cluster: each restore of a backup begins one. What was decided behind the backup is gone, but people
and programs were told of it. So nothing that follows from a place in the log may be given again: receipts, places in
the change feed, ids of texts.

A restored log therefore goes on where none of this cluster's logs can have been: at a position that grows with the
clock by POSITIONS_PER_S, or later if a known log has got that far (node/storage/backup.py). What stands there is the
only entry that leaves positions out, and begins the generation: a document, whose versions are the history of restores.
"""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime

from kibubu.raft.v1 import raft_pb2

from node.ledger.entry import decode_entry, encode_entry

KIND = KEY = "generation"  # of the document
AUTHOR = "kibubu"
FORM = 2  # of new generations; releases up to 0.2.0 know only form 1, and refuse this one
FORM_1_POSITIONS_PER_S = 442
POSITIONS_PER_S = 8_192  # of form 2, from 2026 on; the console's index holds such positions until 2057
_2026_S = 1_767_225_600
_TIME = "%Y%m%dT%H%M%SZ"
_TEXT = re.compile(r"(\d{8}T\d{6}Z)-([0-9a-f]{16})(?:-(2))?", re.ASCII)


@dataclass(frozen=True, slots=True, order=True)
class Generation:
    """Later ones are greater. Generation() is that of a cluster which was never restored."""

    restored_at_s: int = 0
    mark: str = ""  # half of it random, half of it from the backup's hash chain: no two restores have the same
    behind: int = field(default=0, compare=False)  # the position that the backup ends with
    form: int = field(default=FORM, compare=False)

    @property
    def position(self) -> int:
        """Of the entry that begins it."""
        fast_s = max(self.restored_at_s - _2026_S, 0) if self.form > 1 else 0
        return (self.restored_at_s - fast_s) * FORM_1_POSITIONS_PER_S + fast_s * POSITIONS_PER_S

    @property
    def time(self) -> str:
        return f"{datetime.fromtimestamp(self.restored_at_s, UTC):%Y-%m-%d %H:%M:%S} UTC"

    def __str__(self) -> str:
        """As people hand it on from node to node; "" of the first one."""
        form = f"-{self.form}" if self.form > 1 else ""
        return f"{datetime.fromtimestamp(self.restored_at_s, UTC):{_TIME}}-{self.mark}{form}" if self.mark else ""


def first_second_behind(position: int) -> int:
    """Return the earliest time at which a new generation begins behind this position."""
    fast = max(position - _2026_S * FORM_1_POSITIONS_PER_S, 0)
    return (position - fast) // FORM_1_POSITIONS_PER_S + fast // POSITIONS_PER_S + 1


def parse_generation(text: str, behind: int = 0) -> Generation:
    """Raises ValueError."""
    if not text:
        return Generation()
    if not (parts := _TEXT.fullmatch(text)):
        raise ValueError(f"a generation is written like 20261124T140322Z-0123456789abcdef-2, not {text[:40]!r}")
    time, mark, form = parts.groups("1")
    return Generation(int(datetime.strptime(time, _TIME).replace(tzinfo=UTC).timestamp()), mark, behind, int(form))


def entry_of(generation: Generation) -> bytes:
    """The entry that begins it; the ledger's time stands still there."""
    body = json.dumps({"generation": str(generation), "behind": generation.behind}).encode()
    put = raft_pb2.PutDocument(kind=KIND, key=KEY, body=body, author=AUTHOR)
    request_id = hashlib.blake2b(body, digest_size=16).digest()
    command = raft_pb2.Command(request_id=request_id, put_document=put)
    return encode_entry(0, commands=raft_pb2.Commands(commands=[command]).SerializeToString())


def generation_in(body: bytes) -> Generation:
    """Of the document's body."""
    fields = json.loads(body)
    return parse_generation(fields["generation"], fields["behind"])


def may_follow(position: int, entry: bytes, before: int) -> bool:
    """Whether this entry of the log comes next behind position `before`."""
    if position == before + 1:
        return True
    commands = raft_pb2.Commands.FromString(decode_entry(entry).commands if entry else b"").commands
    if [command.put_document.kind for command in commands] != [KIND]:
        return False
    begun = generation_in(commands[0].put_document.body)
    return (begun.position, begun.behind) == (position, before)
