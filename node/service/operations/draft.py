"""The documents that one round of operations is about to write. They go into one log entry, and the next round begins
when that is applied. So whatever only rounds write is exact without locks: a round reads its own writes here, and all
earlier ones in the ledger."""

from __future__ import annotations

from kibubu.business.v1.operations_pb2 import Operation
from kibubu.raft.v1 import raft_pb2

from node.ledger.documents import BODY_BYTES_MAX
from node.service.operations.stored import ID_BYTES, KIND, decoded
from node.service.records.puts import Puts
from node.storage.books.ledger_store import LedgerStore

AUTHOR = "api"
_COMMAND_BYTES = 160  # at most, beside the body
_Name = tuple[str, str]  # kind and key
_Version = tuple[int, bytes | None]


class Draft:
    def __init__(self, store: LedgerStore, now_ns: int, claims: set[int] | None = None) -> None:
        self.now_ns = now_ns
        self.size_bytes = 0
        self._store = store
        self._newest: dict[_Name, _Version] = {}
        self._writes: list[tuple[_Name, _Version, int, bytes]] = []  # each with what it replaced
        self._written: set[_Name] = set()
        self._claims, self._claimed = claims if claims is not None else set(), set[int]()

    def newest(self, kind: str, key: str) -> _Version:
        """The version and the body of a document; (0, None) where there is none."""
        found = self._newest.get((kind, key))
        if found is None:
            stored = self._store.document(kind, key)
            found = self._newest[kind, key] = (stored.version, stored.body) if stored is not None else (0, None)
        return found

    def read(self, kind: str, key: str) -> bytes | None:
        return self.newest(kind, key)[1]

    def operation(self, operation_id: bytes) -> Operation | None:
        body = self.read(KIND, operation_id.hex()) if len(operation_id) == ID_BYTES else None
        return decoded(body) if body is not None else None

    def may_be_open(self, operation_id: bytes) -> bool:
        """False where it is known to have ended without reading it."""
        return True

    def is_claimed_by_another(self, number: int) -> bool:
        return number in self._claims and number not in self._claimed

    def claim(self, number: int) -> bool:
        """Takes one of the pipeline's claims until this round is over, unless somebody else has it."""
        if self.is_claimed_by_another(number):
            return False
        self._claims.add(number)
        self._claimed.add(number)
        return True

    def release_claims(self) -> None:
        self._claims -= self._claimed

    def put(self, kind: str, key: str, body: bytes) -> None:
        """Of several in one round only the last becomes a version."""
        before = self.newest(kind, key)
        self._write((kind, key), before, before[0] + ((kind, key) not in self._written), body)

    def append(self, kind: str, key: str, body: bytes) -> None:
        """Each becomes a version."""
        before = self.newest(kind, key)
        self._write((kind, key), before, before[0] + 1, body)

    def _write(self, name: _Name, before: _Version, version: int, body: bytes) -> None:
        if len(body) > BODY_BYTES_MAX:  # the ledger would refuse this one and apply the rest
            raise ValueError(f"a document of the kind {name[0]} has {len(body)} bytes")
        self._writes.append((name, before, version, body))
        self._written.add(name)
        self._newest[name] = version, body
        self.size_bytes += len(body) + _COMMAND_BYTES

    def mark(self) -> int:
        return len(self._writes)

    def undo(self, mark: int) -> None:
        """Forgets what was written since the mark."""
        if len(self._writes) > mark:
            for name, before, _, _ in reversed(self._writes[mark:]):
                self._newest[name] = before
            del self._writes[mark:]
            self._written = {name for name, *_ in self._writes}

    def commands(self) -> list[raft_pb2.Command]:
        """Each is guarded by the version that it replaces."""
        bodies = {(name, version): body for name, _, version, body in self._writes}
        puts = Puts(AUTHOR, self.now_ns)
        for ((kind, key), version), body in bodies.items():
            puts.add(kind, key, body, version - 1)
        return puts.commands
