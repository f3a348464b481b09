"""Defines generations of a cluster. Each restore of a backup starts a new generation.

A restore discards everything after the backup, but people and programs have already seen it. Values that are derived
from a log position (receipt codes, change feed positions and SMS IDs) must therefore never be issued again.

A restored log continues at a position that none of the cluster's logs can have reached. That position grows with the
clock by POSITIONS_PER_S, or is later if a known log has already got that far (see node/storage/backup.py). The entry
there is the only kind that skips positions. It stores a document whose versions are the history of restores.
"""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime

from kibubu.raft.v1 import raft_pb2

from node.ledger.entry import decode_entry, encode_entry

KIND = KEY = "generation"  # the document's kind and key
AUTHOR = "kibubu"
FORM = 2  # the format of new generations; releases up to 0.2.0 support only 1, and refuse 2
FORM_1_POSITIONS_PER_S = 442
POSITIONS_PER_S = 8_192  # in format 2, from 2026 on; the console's index can hold such positions until 2057
_2026_S = 1_767_225_600
_TIME = "%Y%m%dT%H%M%SZ"
_TEXT = re.compile(r"(\d{8}T\d{6}Z)-([0-9a-f]{16})(?:-(2))?", re.ASCII)


@dataclass(frozen=True, slots=True, order=True)
class Generation:
    """One generation. Later ones compare greater, and `Generation()` is that of a cluster that was never restored."""

    restored_at_s: int = 0
    mark: str = ""  # half random and half from the backup's hash chain, so that it is unique
    behind: int = field(default=0, compare=False)  # the last position of the restored backup
    form: int = field(default=FORM, compare=False)

    @property
    def position(self) -> int:
        """Return the log position of the entry that starts this generation."""
        fast_s = max(self.restored_at_s - _2026_S, 0) if self.form > 1 else 0
        return (self.restored_at_s - fast_s) * FORM_1_POSITIONS_PER_S + fast_s * POSITIONS_PER_S

    @property
    def time(self) -> str:
        return f"{datetime.fromtimestamp(self.restored_at_s, UTC):%Y-%m-%d %H:%M:%S} UTC"

    def __str__(self) -> str:
        """Return the text that operators pass from node to node, or "" for the first generation."""
        form = f"-{self.form}" if self.form > 1 else ""
        return f"{datetime.fromtimestamp(self.restored_at_s, UTC):{_TIME}}-{self.mark}{form}" if self.mark else ""


def first_second_behind(position: int) -> int:
    """Return the earliest restore time, in Unix seconds, whose generation starts after this position."""
    fast = max(position - _2026_S * FORM_1_POSITIONS_PER_S, 0)
    return (position - fast) // FORM_1_POSITIONS_PER_S + fast // POSITIONS_PER_S + 1


def parse_generation(text: str, behind: int = 0) -> Generation:
    """Parse a generation's text, where "" is the first generation. Raise ValueError if it is malformed."""
    if not text:
        return Generation()
    if not (parts := _TEXT.fullmatch(text)):
        raise ValueError(f"a generation is written like 20261124T140322Z-0123456789abcdef-2, not {text[:40]!r}")
    time, mark, form = parts.groups("1")
    return Generation(int(datetime.strptime(time, _TIME).replace(tzinfo=UTC).timestamp()), mark, behind, int(form))


def entry_of(generation: Generation) -> bytes:
    """Return the log entry that starts a generation. Its timestamp is 0, so it does not advance ledger time."""
    body = json.dumps({"generation": str(generation), "behind": generation.behind}).encode()
    put = raft_pb2.PutDocument(kind=KIND, key=KEY, body=body, author=AUTHOR)
    request_id = hashlib.blake2b(body, digest_size=16).digest()
    command = raft_pb2.Command(request_id=request_id, put_document=put)
    return encode_entry(0, commands=raft_pb2.Commands(commands=[command]).SerializeToString())


def generation_in(body: bytes) -> Generation:
    """Parse the body of a generation document."""
    fields = json.loads(body)
    return parse_generation(fields["generation"], fields["behind"])


def may_follow(position: int, entry: bytes, before: int) -> bool:
    """Return whether this entry may directly follow position `before`. Only a generation's first entry may skip."""
    if position == before + 1:
        return True
    commands = raft_pb2.Commands.FromString(decode_entry(entry).commands if entry else b"").commands
    if [command.put_document.kind for command in commands] != [KIND]:
        return False
    begun = generation_in(commands[0].put_document.body)
    return (begun.position, begun.behind) == (position, before)
