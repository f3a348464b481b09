"""What waits for a second person. Somebody asks for what two must agree on: it becomes a document of the ledger, and
happens once another person, who has seen what it changes, approves.

The decision and what it decides are one log entry. An approval brings the commands and transfers themselves, a refusal
uses up their ids: so the first decision in the log is the only one, whoever led and whoever asked again.

    <day>-<hash>            what was proposed, by its author (raft.proto, Proposed)
    <day>-<hash>/decision   approve or refuse, by its author
"""

from __future__ import annotations

import hashlib
import re
import time
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import numpy as np
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.documents import AUTHOR_BYTES_MAX, BODY_BYTES_MAX
from node.ledger.history import Document, Int64s
from node.ledger.records import TRANSFER, TRANSFER_WORDS
from node.ledger.statuses import CommandStatus, Status
from node.service.approvals.summaries import Texts, texts_of
from node.service.limits import PROPOSALS_SHOWN_MAX
from node.service.rpc.admission import Admission
from node.service.rpc.auth import is_same_person
from node.service.rpc.codec import reply_status, status_name
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore

KIND = "proposal"  # not among the kinds that ConfigService takes
LAPSES_DAYS = 7  # in which somebody must decide
_ID = re.compile(r"[0-9]{8}-[0-9a-f]{10}", re.ASCII)
_APPROVE, _REFUSE = b"approve", b"refuse"
_WAITS, _LAPSED = config_pb2.PROPOSAL_STATE_WAITS, config_pb2.PROPOSAL_STATE_LAPSED
_STATES = {_APPROVE: config_pb2.PROPOSAL_STATE_APPROVED, _REFUSE: config_pb2.PROPOSAL_STATE_REFUSED}


@dataclass(frozen=True, slots=True)
class Stored:
    header: Document
    proposed: raft_pb2.Proposed
    decision: Document | None


class Proposals:
    def __init__(self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int] = time.time_ns) -> None:
        self._store = store
        self._admission = admission
        self._time_ns = time_ns

    # --- asking -------------------------------------------------------------------------------------------------------

    def proposing(
        self, maker: str, commands: Sequence[raft_pb2.Command] = (), transfers: bytes = b""
    ) -> tuple[str, raft_pb2.Command]:
        """Its id, and the command that writes it down. The same again is the same one, also on the day after."""
        content = b"\x1f".join([maker.encode(), *(one.SerializeToString(deterministic=True) for one in commands)])
        own = hashlib.blake2b(content + transfers, digest_size=5).hexdigest()
        today = datetime.fromtimestamp(self._time_ns() // 1_000_000_000, UTC)
        days = [f"{today - timedelta(days=ago):%Y%m%d}-{own}" for ago in (0, 1)]
        proposal_id = next((one for one in days if self._store.document(KIND, one) is not None), days[0])
        proposed = raft_pb2.Proposed(transfers=transfers)
        for number, command in enumerate(commands):
            proposed.commands.add().CopyFrom(self._as_it_will_be(command, proposal_id, number))
        body = zlib.compress(proposed.SerializeToString(deterministic=True))
        if len(body) > BODY_BYTES_MAX:
            raise InvalidRequestError("too much for one proposal, which another person must look through: ask for less")
        return proposal_id, _put(proposal_id, body, maker)

    def _as_it_will_be(self, command: raft_pb2.Command, proposal_id: str, number: int) -> raft_pb2.Command:
        """With an id of its own; a document replaces the version that is in force now, since that is what is shown."""
        copy = raft_pb2.Command()
        copy.CopyFrom(command)
        copy.request_id = _digest("does", proposal_id, str(number))
        if copy.WhichOneof("action") == "put_document" and not copy.put_document.HasField("replaces_version"):
            before = self._store.document(copy.put_document.kind, copy.put_document.key)
            copy.put_document.replaces_version = before.version if before is not None else 0
        return copy

    async def propose_transfers(self, maker: str, transfers: bytes) -> tuple[str, Status]:
        """Its id, and what each transfer is told; OK = they may be sent as they are: they were applied before, and
        nothing happens twice."""
        proposal_id, command = self.proposing(maker, transfers=transfers)
        stored = self.find(proposal_id)
        if stored is None and self._store.references(_ids(transfers)).all():
            return "", Status.OK
        if stored is not None and stored.proposed.transfers != transfers:
            # An id is short enough for its maker to find two with the same: the approval is of the stored ones alone.
            raise InvalidRequestError("transfers: another proposal has the id that these would get; give them new ids")
        if stored is None:
            await self._admission.submit(commands=[command])
        elif stored.decision is not None:
            is_approved = stored.decision.body == _APPROVE
            return proposal_id, Status.OK if is_approved else Status.REFUSED_BY_ANOTHER_PERSON
        return proposal_id, Status.WAITS_FOR_ANOTHER_PERSON

    def fill_result(self, proposal_id: str, result: ledger_pb2.CommandResult | config_pb2.PutDocumentResponse) -> int:
        """For the proposer, once it is logged: it waits, was refused, or what came of it; then also the number
        that it has from the ledger."""
        stored = self.find(proposal_id)
        if stored is None:  # by its form: the status says why
            return 0
        status, number = CommandStatus.WAITS_FOR_ANOTHER_PERSON, 0
        if stored.decision is not None:
            status = CommandStatus.REFUSED_BY_ANOTHER_PERSON
            done = self._store.remembered(stored.proposed.commands[0].request_id)
            if stored.decision.body == _APPROVE and done is not None:
                status, number = done.outcome.status, done.outcome.account_number
        result.status, result.status_name, result.proposal_id = status, CommandStatus(status).name.lower(), proposal_id
        return number

    # --- deciding -----------------------------------------------------------------------------------------------------

    async def decide(self, stored: Stored, checker: str, digest: str, *, approve: bool) -> config_pb2.Proposal:
        """As it is then: of two who decide at once, one sees the other's decision. Raises InvalidRequestError, and what
        admission raises."""
        shown = self.described(stored)
        if shown.state == _LAPSED:
            raise InvalidRequestError(
                f"proposal_id: nobody decided within {LAPSES_DAYS} days; it must be asked for anew"
            )
        if shown.state != _WAITS:
            return shown
        if not checker or (approve and is_same_person(checker, stored.header.author)):
            raise InvalidRequestError("proposal_id: must be approved by another person than who proposed it")
        if digest != shown.digest:
            raise InvalidRequestError("digest: this is not what was looked at; look again")
        key, verdict = f"{stored.header.key}/decision", _APPROVE if approve else _REFUSE
        logged = [_by_both(one, checker) if approve else _used_up(one) for one in stored.proposed.commands]
        transfers = stored.proposed.transfers
        await self._admission.submit(
            commands=[_put(key, verdict, checker), *logged], transfers=transfers if approve else _ids_used_up(transfers)
        )
        decision = self._store.document(KIND, key)
        return self.described(Stored(stored.header, stored.proposed, decision))

    # --- reading ------------------------------------------------------------------------------------------------------

    def find(self, proposal_id: str) -> Stored | None:
        header = self._store.document(KIND, proposal_id) if _ID.fullmatch(proposal_id) else None
        if header is None:
            return None
        proposed = raft_pb2.Proposed.FromString(zlib.decompress(header.body))
        return Stored(header, proposed, self._store.document(KIND, f"{proposal_id}/decision"))

    def listed(self, *, decided: bool) -> list[config_pb2.Proposal]:
        """Of the last days, oldest day first: what waits, or all. Reads much: for a thread."""
        first = datetime.fromtimestamp(self._time_ns() // 1_000_000_000, UTC) - timedelta(days=LAPSES_DAYS + 1)
        after, found = f"{first:%Y%m%d}", list[config_pb2.Proposal]()
        while (page := self._store.documents(KIND, after)) and len(found) < PROPOSALS_SHOWN_MAX:
            after = page[-1].key
            for stored in (self.find(one.key) for one in page):
                if stored is not None and (decided or stored.decision is None):
                    shown = self.described(stored)
                    if decided or shown.state == _WAITS:
                        shown.ClearField("now")
                        shown.ClearField("asked")
                        found.append(shown)
        return found[:PROPOSALS_SHOWN_MAX]

    def described(self, stored: Stored) -> config_pb2.Proposal:
        header, decision = stored.header, stored.decision
        texts = texts_of(self._store, stored.proposed)
        age_ns = self._time_ns() - header.timestamp_ns
        shown = config_pb2.Proposal(
            proposal_id=header.key, state=_LAPSED if age_ns > LAPSES_DAYS * 86_400 * 10**9 else _WAITS,
            what=texts.what, now=texts.now, asked=texts.proposed, digest=_digest_of(header, texts), maker=header.author,
            propose_time_ns=header.timestamp_ns,
        )  # fmt: skip
        if decision is not None:
            shown.state, shown.checker, shown.decide_time_ns = (
                _STATES[decision.body], decision.author, decision.timestamp_ns,
            )  # fmt: skip
            shown.now = ""
            shown.outcome = self._outcome(stored.proposed) if decision.body == _APPROVE else ""
        return shown

    def _outcome(self, proposed: raft_pb2.Proposed) -> str:
        """The first rule that was broken, or ok."""
        for command in proposed.commands:
            done = self._store.remembered(command.request_id)
            if done is not None and done.outcome.status is not CommandStatus.OK:
                return CommandStatus(done.outcome.status).name.lower()
        for record in np.frombuffer(proposed.transfers, TRANSFER):
            found = self._store.lookup_transfer(int(record["id_hi"]) << 64 | int(record["id_lo"]))
            if found is not None and reply_status(found.outcome):
                return status_name(reply_status(found.outcome))
        return "ok"


def _digest(*parts: str) -> bytes:
    return hashlib.blake2b("\x1f".join(("proposal", *parts)).encode(), digest_size=16).digest()


def _digest_of(header: Document, texts: Texts) -> str:
    shown = "\x1f".join((header.author, texts.what, texts.now, texts.proposed)).encode()
    return hashlib.sha256(header.body + shown).hexdigest()


def _put(key: str, body: bytes, author: str) -> raft_pb2.Command:
    """Only where there is none yet. The request's id follows from its content, so a retry is the same."""
    put = raft_pb2.PutDocument(kind=KIND, key=key, body=body, author=author, replaces_version=0)
    return raft_pb2.Command(request_id=_digest("put", key, author, hashlib.sha256(body).hexdigest()), put_document=put)


def _by_both(command: raft_pb2.Command, checker: str) -> raft_pb2.Command:
    """A document's history names both persons."""
    if command.WhichOneof("action") != "put_document":
        return command
    copy = raft_pb2.Command()
    copy.CopyFrom(command)
    both = f"{command.put_document.author} and {checker}"
    if len(both.encode()) <= AUTHOR_BYTES_MAX:
        copy.put_document.author = both
    return copy


def _used_up(command: raft_pb2.Command) -> raft_pb2.Command:
    """Another command under its id, which does nothing but being remembered."""
    return raft_pb2.Command(request_id=command.request_id, note_declined=raft_pb2.NoteDeclined())


def _ids(transfers: bytes) -> Int64s:
    """Low and high word of each."""
    return np.frombuffer(transfers, "<i8").reshape(-1, TRANSFER_WORDS)[:, :2]


def _ids_used_up(transfers: bytes) -> bytes:
    """Transfers under the same ids that the ledger refuses by their form."""
    ids = _ids(transfers)
    used = np.zeros((len(ids), TRANSFER_WORDS), "<i8")
    used[:, :2] = ids
    return used.tobytes()
