"""The generic store for maker-checker requests. A proposal holds the commands and transfers that its approval applies.

The decision and its effects are one log entry. An approval carries the commands and transfers themselves, and a
rejection uses up their IDs. Therefore only the first decision in the log has any effect, even across a leader change.

    <day>-<hash>            the proposal (raft.proto, Proposed); its author is the maker
    <day>-<hash>/decision   approve or refuse; its author is the checker
"""

from __future__ import annotations

import hashlib
import re
import zlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import chain, islice, pairwise

import numpy as np
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.documents import AUTHOR_BYTES_MAX, BODY_BYTES_MAX
from node.ledger.history import Int64s
from node.ledger.records import TRANSFER, TRANSFER_WORDS, Records
from node.ledger.statuses import CommandStatus, Status, TransferCode
from node.service import sources
from node.service.accounts.status import closing_records
from node.service.api_keys.changes import claims_on_approval, wait_for_rivals
from node.service.approvals import staff_rules
from node.service.approvals.maker_checker import (
    STATES,
    ApprovalRequest,
    Decision,
    Objection,
    Policy,
    State,
    derived_request_id,
    objections,
    rejection_reason,
    write_once,
)
from node.service.approvals.summaries import Summary, float_movement, texts_of
from node.service.limits import PROPOSALS_SHOWN_MAX
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType, RecordVersion
from node.service.rpc.admission import Admission
from node.service.rpc.auth import is_same_person
from node.service.rpc.codec import reply_status, status_name
from node.service.rpc.encrypting import convert_command, has_personal_fields
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS, CARE, STAFF
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.personal_data import COMPRESSED, Fields


def _personal(fields: Fields, key: str, body: bytes) -> bytes:
    """Convert the personal fields of the commands that a proposal holds."""
    if key.endswith("/decision"):
        return body
    proposed = raft_pb2.Proposed.FromString(zlib.decompress(body))
    personal = [command for command in proposed.commands if has_personal_fields(command)]
    for command in personal:
        convert_command(fields, command)
    return zlib.compress(proposed.SerializeToString(deterministic=True)) if personal else body


PROPOSAL = RecordType("proposal", TEXT_KEY, BYTES, personal=_personal)
COMPRESSED.add(PROPOSAL.name)
EXPIRY_DAYS = 7
_DAY_NS = 86_400 * 10**9
_ID = re.compile(r"[0-9]{8}-[0-9a-f]{10}", re.ASCII)
_APPROVE, _REFUSE = b"approve", b"refuse"
_DECIDED = {_APPROVE: State.APPROVED, _REFUSE: State.REJECTED}
_WITHOUT_CAUSE = ("group_failed", "linked_chain_failed")  # Another member's status names the cause.
_ERRORS = {  # in order of precedence
    Objection.EXPIRED: f"proposal_id: the proposal expired after {EXPIRY_DAYS} days; submit it again",
    Objection.OWN_REQUEST: "proposal_id: must be approved by another person, not by its maker",
    Objection.CHANGED: "digest: does not match the proposal as it is now; review the proposal again",
}


@dataclass(frozen=True, slots=True)
class StoredProposal:
    """A proposal as it is stored, with its decision if it has one."""

    header: RecordVersion[bytes]
    proposed: raft_pb2.Proposed
    decision: RecordVersion[bytes] | None

    @property
    def policy_name(self) -> str:
        """The name of the proposal's policy. Built-in policies store no name, so the content determines it."""
        codes = np.frombuffer(self.proposed.transfers, TRANSFER)["code"]
        built_in = CONFIGURATION if not len(codes) else FLOAT if (codes == TransferCode.ISSUE).all() else TRANSFERS
        return self.proposed.policy or built_in.name


@dataclass(frozen=True)
class ProposalPolicy(Policy):
    """A policy whose requests are created with `Proposals.propose` and decided with the call DecideProposal."""

    name: str
    summarise: Callable[[LedgerStore, raft_pb2.Proposed], Summary]
    roles: frozenset[str] = frozenset()  # any of care, finance and operations
    # Takes the current time, and may refuse an approval by raising InvalidRequestError.
    check_approval: Callable[[LedgerStore, raft_pb2.Proposed, int], None] = lambda store, proposed, now_ns: None
    # Returns the effects of an approval if they depend on its moment. They keep the proposal's request IDs. It may
    # raise InvalidRequestError.
    complete: Callable[[LedgerStore, raft_pb2.Proposed], raft_pb2.Proposed] | None = None
    maker_may_reject = True

    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        stored = _find(store, request_id)
        return self.request_of(store, stored) if stored is not None and stored.policy_name == self.name else None

    def pending(self, store: LedgerStore, now_ns: int) -> Iterator[ApprovalRequest]:
        undecided = _recent(store, now_ns, decided=False)
        return (self.request_of(store, one) for one in undecided if one.policy_name == self.name)

    def count(self, store: LedgerStore, now_ns: int) -> int:
        own = (one for one in _recent(store, now_ns, decided=False) if one.policy_name == self.name)
        return sum(now_ns < one.header.timestamp_ns + EXPIRY_DAYS * _DAY_NS for one in own)

    def request_of(self, store: LedgerStore, stored: StoredProposal, texts: Summary | None = None) -> ApprovalRequest:
        header, decision, texts = stored.header, stored.decision, texts or self.summarise(store, stored.proposed)
        shown = "\x1f".join((header.author, texts.what, texts.now, texts.proposed)).encode()
        return ApprovalRequest(
            request_id=header.key, summary=texts.title, maker=header.author, create_time_ns=header.timestamp_ns,
            expire_time_ns=header.timestamp_ns + EXPIRY_DAYS * _DAY_NS,
            state=State.PENDING if decision is None else _DECIDED[decision.body],
            digest=hashlib.sha256(header.body + shown).hexdigest(),
            checker=decision.author if decision is not None else "", decision=decision,
        )  # fmt: skip


BUILT_IN = CONFIGURATION, FLOAT, TRANSFERS = [  # configuration includes changes to accounts and API keys
    ProposalPolicy(name, texts_of, APPROVERS) for name in ("configuration", "float", "transfer")
]


class Proposals:
    """Creates, decides and lists proposals."""

    def __init__(
        self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int] = sources.time_ns,
        policies: Sequence[Policy] = (),
    ) -> None:  # fmt: skip
        """`policies` are the products' policies, which are needed only to show and decide proposals."""
        self._store, self._admission, self._time_ns = store, admission, time_ns
        self._policies = {one.name: one for one in (*policies, *BUILT_IN) if isinstance(one, ProposalPolicy)}

    async def propose(
        self, policy: ProposalPolicy, maker: str, commands: Sequence[raft_pb2.Command] = (), transfers: bytes = b""
    ) -> ApprovalRequest:
        """Store a product's proposal, and return it in its current state. Raises a ServiceError."""
        proposal_id, command = self.proposing(maker, commands, transfers, policy.name)
        if self.find(proposal_id) is None:
            await self._admission.submit(commands=[command])
        if (request := policy.find(self._store, proposal_id)) is None:
            raise InvalidRequestError("maker: the ledger did not accept this name as the author of a proposal")
        return request

    def proposing(
        self, maker: str, commands: Sequence[raft_pb2.Command] = (), transfers: bytes = b"", policy: str = ""
    ) -> tuple[str, raft_pb2.Command]:
        """Return the proposal's ID and the command that stores it. A retry until the next day gets the same ID."""
        content = b"\x1f".join([maker.encode(), *(one.SerializeToString(deterministic=True) for one in commands)])
        if (keys := self._store.personal.keys) is not None and any(map(has_personal_fields, commands)):
            content = keys.hash("proposal", content)  # Otherwise the ID would confirm a guessed name.
        own = hashlib.blake2b(content + transfers + policy.encode(), digest_size=5).hexdigest()
        days = [f"{_day(self._time_ns() - ago * _DAY_NS)}-{own}" for ago in (0, 1)]
        proposal_id = next((one for one in days if PROPOSAL.version(self._store, one)), days[0])
        applied = [self._as_applied(command, proposal_id, number) for number, command in enumerate(commands)]
        proposed = raft_pb2.Proposed(commands=applied, transfers=transfers, policy=policy)
        body = zlib.compress(proposed.SerializeToString(deterministic=True))
        if len(body) > BODY_BYTES_MAX:
            raise InvalidRequestError(
                "the change is too large for one proposal, which a checker must review; split it into smaller ones"
            )
        return proposal_id, write_once(PROPOSAL, proposal_id, body, maker, PROPOSAL.name)

    def _as_applied(self, command: raft_pb2.Command, proposal_id: str, number: int) -> raft_pb2.Command:
        """Give a command its own request ID. A write replaces only the current version, which the checker sees."""
        copy = deepcopy(command)
        copy.request_id = derived_request_id(PROPOSAL.name, "does", proposal_id, str(number))
        if copy.HasField("put_document") and not (put := copy.put_document).HasField("replaces_version"):
            put.replaces_version = self._store.document_version(put.kind, put.key)
        return copy

    async def propose_transfers(self, maker: str, transfers: bytes) -> tuple[str, Status]:
        """Return the proposal's ID and the transfers' status. OK means that sending them is only a safe retry."""
        proposal_id, command = self.proposing(maker, transfers=transfers)
        stored = self.find(proposal_id)
        if stored is None and self._store.references(_ids(transfers)).all():
            return "", Status.OK
        if stored is not None and stored.proposed.transfers != transfers:
            # A maker could find two sets of transfers with the same short ID. Only the stored set is approved.
            raise InvalidRequestError(
                "transfers: their proposal's ID collides with that of another proposal; give the transfers new IDs"
            )
        if stored is None:
            await self._admission.submit(commands=[command])
        elif stored.decision is not None:
            is_approved = stored.decision.body == _APPROVE
            return proposal_id, Status.OK if is_approved else Status.REFUSED_BY_ANOTHER_PERSON
        return proposal_id, Status.WAITS_FOR_ANOTHER_PERSON

    def fill_result(self, proposal_id: str, result: ledger_pb2.CommandResult | config_pb2.PutDocumentResponse) -> int:
        """Put a stored proposal's status into the maker's response, and return its account number or version."""
        stored = self.find(proposal_id)
        if stored is None:  # the ledger refused it, and the response already says why
            return 0
        status, number = CommandStatus.WAITS_FOR_ANOTHER_PERSON, 0
        if stored.decision is not None:
            status = CommandStatus.REFUSED_BY_ANOTHER_PERSON
            done = self._store.remembered(stored.proposed.commands[0].request_id)
            if stored.decision.body == _APPROVE and done is not None:
                status, number = done.outcome.status, done.outcome.account_number
        result.status, result.status_name, result.proposal_id = status, CommandStatus(status).name.lower(), proposal_id
        return number

    async def decide(
        self, stored: StoredProposal, decision: Decision,
        check_approval: Callable[[raft_pb2.Proposed], Awaitable[None]] | None = None,
    ) -> config_pb2.Proposal:  # fmt: skip
        """Apply a decision, and return the proposal with the decision that came first. Raises a ServiceError.

        `check_approval` may refuse an otherwise valid approval by raising an error.
        """
        request = (policy := self._policy_of(stored)).request_of(self._store, stored)
        _check_role(policy, stored, decision)
        found = objections(policy, request, decision, self._time_ns())
        if Objection.ALREADY_DECIDED in found:
            return self.described(stored)
        if found:
            raise InvalidRequestError(next(text for objection, text in _ERRORS.items() if objection in found))
        key, commands, transfers = f"{stored.header.key}/decision", stored.proposed.commands, stored.proposed.transfers
        if decision.approve and check_approval is not None:
            await check_approval(stored.proposed)
        if decision.approve:  # A rival claim in flight would fail the group and use up the proposal.
            await wait_for_rivals(self._admission, claims_on_approval(self._store, stored.proposed))
        groups = []
        if decision.approve and policy.complete is not None:
            completed = policy.complete(self._store, stored.proposed)
            commands, transfers = completed.commands, completed.transfers
        if decision.approve:
            policy.check_approval(self._store, stored.proposed, self._time_ns())
            claims = [*claims_on_approval(self._store, stored.proposed), *closing_records(self._store, commands)]
            verdict, effects = _APPROVE, [*claims, *(_by_both(one, decision.person) for one in commands)]
            # A group cannot change accounts. A refusal uses up the proposal's IDs, so the decision is stored anyway.
            if effects and all(one.HasField("put_document") for one in effects):
                groups = [(1, 0), (len(effects), len(transfers) // TRANSFER.itemsize)]
        else:
            verdict, effects, transfers = _REFUSE, [*map(_used_up, commands)], ids_used_up(transfers)
        written = write_once(PROPOSAL, key, verdict, decision.person, PROPOSAL.name)
        await self._admission.submit(commands=[written, *effects], transfers=transfers, groups=groups)
        return self.described(StoredProposal(stored.header, stored.proposed, PROPOSAL.newest(self._store, key)))

    def _policy_of(self, stored: StoredProposal) -> ProposalPolicy:
        if (policy := self._policies.get(stored.policy_name)) is None:
            raise InvalidRequestError(
                f"proposal_id: this node does not know the policy {stored.policy_name}; upgrade it"
            )
        return policy

    def find(self, proposal_id: str) -> StoredProposal | None:
        return _find(self._store, proposal_id)

    def listed(self, request: config_pb2.ListProposalsRequest) -> config_pb2.ListProposalsResponse:
        """Return a page of the pending proposals or of all recent ones. This is slow, so call it in a thread."""
        if request.page_token and not _ID.fullmatch(request.page_token):
            raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
        recent = _recent(self._store, self._time_ns(), decided=request.decided, after_id=request.page_token)
        shown = (self.described(one, in_full=False) for one in recent if one.policy_name in self._policies)
        wanted = (one for one in shown if request.decided or one.state == STATES[State.PENDING])
        page = [*islice(wanted, PROPOSALS_SHOWN_MAX)]
        return config_pb2.ListProposalsResponse(
            proposals=page, next_page_token=page[-1].proposal_id if next(wanted, None) is not None else ""
        )

    def described(self, stored: StoredProposal, *, in_full: bool = True) -> config_pb2.Proposal:
        texts = (policy := self._policy_of(stored)).summarise(self._store, stored.proposed)
        request = policy.request_of(self._store, stored, texts)
        shown = config_pb2.Proposal(
            proposal_id=request.request_id, state=STATES[request.state_at(self._time_ns())], what=texts.what,
            digest=request.digest, maker=request.maker, propose_time_ns=request.create_time_ns, checker=request.checker,
            decide_time_ns=stored.decision.timestamp_ns if stored.decision is not None else 0,
            outcome=self._outcome(stored.proposed) if request.state is State.APPROVED else "",
            kind=texts.kind, subject=texts.subject,
            float_movement=float_movement(self._store, np.frombuffer(stored.proposed.transfers, TRANSFER)),
        )  # fmt: skip
        if in_full:
            shown.now, shown.asked = texts.now if stored.decision is None else "", texts.proposed
            for name, value, before in texts.facts:
                is_change = before != value and stored.decision is None
                shown.facts.add(name=name, value=value, before=before if is_change else "")
            shown.rejection_reason = rejection_reason(self._store, request)
        return shown

    def _outcome(self, proposed: raft_pb2.Proposed) -> str:
        """Return the first ledger rule that the approved changes broke, or "ok"."""
        done = (self._store.remembered(command.request_id) for command in proposed.commands)
        broken = [one.outcome.status for one in done if one is not None and one.outcome.status is not CommandStatus.OK]
        names = [CommandStatus(one).name.lower() for one in broken]
        for record in np.frombuffer(proposed.transfers, TRANSFER):
            found = self._store.lookup_transfer(int(record["id_hi"]) << 64 | int(record["id_lo"]))
            if found is not None and reply_status(found.outcome):
                names.append(status_name(reply_status(found.outcome)))
        return next((one for one in names if one not in _WITHOUT_CAUSE), names[0] if names else "ok")


def _check_role(policy: ProposalPolicy, stored: StoredProposal, decision: Decision) -> None:
    """Raise InvalidRequestError unless a console user has one of the policy's roles or is the proposal's maker."""
    if decision.role in STAFF - policy.roles and not is_same_person(decision.person, stored.header.author):
        who = "customer care" if decision.role == CARE else f"the role {decision.role}"
        raise InvalidRequestError(f"proposal_id: {who} may only withdraw its own proposals")
    if not stored.proposed.policy:
        staff_rules.check_approver(decision.role, stored.proposed)


def _find(store: LedgerStore, proposal_id: str) -> StoredProposal | None:
    header = PROPOSAL.newest(store, proposal_id) if _ID.fullmatch(proposal_id) else None
    if header is None:
        return None
    proposed = raft_pb2.Proposed.FromString(zlib.decompress(header.body))
    return StoredProposal(header, proposed, PROPOSAL.newest(store, f"{proposal_id}/decision"))


def _recent(store: LedgerStore, now_ns: int, *, decided: bool, after_id: str = "") -> Iterator[StoredProposal]:
    """Yield the proposals of all days from which one could still be pending. `decided` includes the decided ones."""
    pages = PROPOSAL.pages(store, max(after_id, _day(now_ns - (EXPIRY_DAYS + 1) * _DAY_NS)))
    keys = chain((one.key for page in pages for one in page), [""])
    wanted = (key for key, following in pairwise(keys) if decided or following != f"{key}/decision")
    found = filter(None, (_find(store, key) for key in wanted))
    return (one for one in found if decided or one.decision is None)


def pending_transfers(store: LedgerStore, now_ns: int) -> Iterator[tuple[str, Records]]:
    """Yield the ID and the transfers of each proposal that can still be approved."""
    for one in _recent(store, now_ns, decided=False):
        if now_ns < one.header.timestamp_ns + EXPIRY_DAYS * _DAY_NS:
            yield one.header.key, np.frombuffer(one.proposed.transfers, TRANSFER)


def _day(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y%m%d}"


def _by_both(command: raft_pb2.Command, checker: str) -> raft_pb2.Command:
    """Name both the maker and the checker as the author of a record."""
    both = f"{command.put_document.author} and {checker}"
    if not command.HasField("put_document") or len(both.encode()) > AUTHOR_BYTES_MAX:
        return command
    copy = deepcopy(command)
    copy.put_document.author = both
    return copy


def _used_up(command: raft_pb2.Command) -> raft_pb2.Command:
    """Return a command that has no effect except to use up the same request ID."""
    return raft_pb2.Command(request_id=command.request_id, note_declined=raft_pb2.NoteDeclined())


def _ids(transfers: bytes) -> Int64s:
    """Return the low and the high word of each transfer's ID."""
    return np.frombuffer(transfers, "<i8").reshape(-1, TRANSFER_WORDS)[:, :2]


def ids_used_up(transfers: bytes) -> bytes:
    """Return malformed transfers with the same IDs, which the ledger refuses and remembers."""
    ids = _ids(transfers)
    used = np.zeros((len(ids), TRANSFER_WORDS), "<i8")
    used[:, :2] = ids
    return used.tobytes()
