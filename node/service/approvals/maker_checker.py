"""The maker-checker rules, which are the same for every kind of approval, and the list of pending approvals.

A `Policy` presents its stored requests as `ApprovalRequest` objects. Its servicer calls `MakerChecker.check`, turns any
objection into its own response, and otherwise writes the decision. The first decision wins because of how it is
written: with `write_once`, by ending a reservation (reservations.py), or by the only writer of the record.

A product that has no stored form of its own declares a `ProposalPolicy` (proposals.py).
"""

from __future__ import annotations

import hashlib
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, Flag, auto
from itertools import islice
from typing import Any, NamedTuple

from kibubu.config.v1 import config_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.service.approvals.maker_checker_rules import Allowances, Use
from node.service.limits import PROPOSALS_SHOWN_MAX
from node.service.records.record_type import RecordType, RecordVersion, writes_of
from node.service.rpc.admission import Admission
from node.service.rpc.auth import AuthContext, is_same_person, person_key, person_of, role_of
from node.service.rpc.roles import STAFF
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore, StoredTransfer


class State(Enum):
    PENDING = auto()
    APPROVED = auto()
    REJECTED = auto()
    EXPIRED = auto()


STATES = {
    State.PENDING: pb.PROPOSAL_STATE_WAITS,
    State.APPROVED: pb.PROPOSAL_STATE_APPROVED,
    State.REJECTED: pb.PROPOSAL_STATE_REFUSED,
    State.EXPIRED: pb.PROPOSAL_STATE_LAPSED,
}


class Objection(Flag):
    """The rules that a decision breaks. The empty set allows the decision."""

    NONE = 0
    EXPIRED = auto()
    ALREADY_DECIDED = auto()
    CHANGED = auto()  # the checker saw something other than the stored request
    OWN_REQUEST = auto()
    NEEDS_ANOTHER_APPROVER = auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class ApprovalRequest:
    """A request for approval, in the form that all policies share."""

    request_id: str
    summary: str  # one line for the pending list
    maker: str  # empty if a customer or the fraud check made the request
    create_time_ns: int
    expire_time_ns: int = 0  # 0 if the request never expires
    state: State = State.PENDING  # as stored; `state_at` also considers the expiry time
    digest: str = ""  # a hash of what the checker sees; empty if the request ID alone fixes the content
    allowance_use: Use | None = None  # set if an allowance can replace the second approver
    approvers: tuple[str, ...] = ()  # who has approved so far
    approvers_needed: int = 1
    checker: str = ""
    decision: RecordVersion[Any] | StoredTransfer | None = None  # the write that stored the decision
    comment: str = ""  # the checker's, if the policy stores one

    def state_at(self, now_ns: int) -> State:
        return State.EXPIRED if self.state is State.PENDING and 0 < self.expire_time_ns <= now_ns else self.state


class Decision(NamedTuple):
    """A person's approval or rejection of a request."""

    person: str
    role: str
    approve: bool
    digest: str = ""

    @classmethod
    def of(cls, caller: AuthContext, *, approve: bool, digest: str = "") -> Decision:
        return cls(person_of(caller), role_of(caller), approve, digest)


class Policy(ABC):
    """One use of maker-checker. Its methods only read, and may run in a thread."""

    name: str
    roles: frozenset[str] = frozenset()  # the console roles that may decide, in addition to operators
    maker_may_reject = False

    @abstractmethod
    def find(self, store: LedgerStore, request_id: str) -> ApprovalRequest | None:
        """Return a request in any state, or None if this policy has none with that ID."""

    @abstractmethod
    def pending(self, store: LedgerStore, now_ns: int) -> Iterable[ApprovalRequest]:
        """Return at least all pending requests. The caller drops those that are decided or expired."""

    def count(self, store: LedgerStore, now_ns: int) -> int:
        """Return the number of pending requests. Consoles ask often, so override this if there is a cheaper way."""
        return sum(one.state_at(now_ns) is State.PENDING for one in self.pending(store, now_ns))


def objections(policy: Policy, request: ApprovalRequest, decision: Decision, now_ns: int) -> Objection:
    """Return every rule that the decision breaks, without considering allowances."""
    found, state = Objection.NONE, request.state_at(now_ns)
    if state is not State.PENDING:
        found |= Objection.EXPIRED if state is State.EXPIRED else Objection.ALREADY_DECIDED
    if decision.digest != request.digest:
        found |= Objection.CHANGED
    if not decision.person or (
        is_same_person(decision.person, request.maker) and not _maker_may(policy, request, decision)
    ):
        found |= Objection.OWN_REQUEST
    # This rule ignores the expiry time, because the ledger's clock decides when a reservation ends.
    missing = approvers_missing(request.approvers_needed, (*request.approvers, decision.person))
    if decision.approve and request.state is State.PENDING and missing:
        found |= Objection.NEEDS_ANOTHER_APPROVER
    return found


def _maker_may(policy: Policy, request: ApprovalRequest, decision: Decision) -> bool:
    """Return whether the maker may make this decision about their own request.

    A maker who approved within an allowance may repeat that call on any later day, and gets the same result.
    """
    if not decision.approve:
        return policy.maker_may_reject
    return request.state is State.APPROVED and decision.role in STAFF and is_same_person(request.checker, request.maker)


def approvers_missing(needed: int, names: Iterable[str]) -> int:
    """Return how many more people must agree. Different spellings of a name count as one person."""
    return max(needed - len({person_key(name) for name in names}), 0)


class MakerChecker:
    """Checks decisions against the maker-checker rules and the daily allowances."""

    def __init__(self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int]) -> None:
        self._time_ns = time_ns
        self._allowances = Allowances(store, admission, time_ns)

    async def check(
        self, policy: Policy, request: ApprovalRequest, decision: Decision, *, dry_run: bool = False
    ) -> Objection:
        """Return the objections to a decision. Raises a ServiceError.

        If only a second approver is missing, the checker's allowance may replace that person. The allowance is used,
        unless `dry_run` is set. A decision that has objections writes nothing.
        """
        found, use = objections(policy, request, decision, self._time_ns()), request.allowance_use
        lacks_only_a_person = found and found in Objection.OWN_REQUEST | Objection.NEEDS_ANOTHER_APPROVER
        if not lacks_only_a_person or not decision.approve or use is None:
            return found
        is_covered = await self._allowances.take(decision.person, decision.role, use, dry_run=dry_run)
        return Objection.NONE if is_covered else found


def write_once[K, V](record_type: RecordType[K, V], key: K, value: V, author: str, id_space: str) -> raft_pb2.Command:
    """Return a command that writes a record unless it exists. A retry has the same request ID, so it succeeds."""
    content = hashlib.sha256(record_type.encode(value)).hexdigest()
    request_id = derived_request_id(id_space, "put", record_type.key(key), author, content)
    return record_type.put(key, value, request_id=request_id, author=author, replaces_version=0)


def derived_request_id(*parts: str) -> bytes:
    return hashlib.blake2b("\x1f".join(parts).encode(), digest_size=16).digest()


def id_in(request_id: str) -> int:
    """Return the 128-bit ID that the text gives in hexadecimal, with or without hyphens, or 0 if it gives none."""
    digits = request_id.replace("-", "")
    return int(digits, 16) if re.fullmatch("[0-9a-fA-F]{32}", digits) else 0


def pending_approvals(store: LedgerStore, policies: Iterable[Policy], now_ns: int) -> pb.ListApprovalsResponse:
    """Return the pending requests, oldest first. This reads many records, so call it in a thread."""
    response = pb.ListApprovalsResponse()
    for policy in policies:
        pending = (one for one in policy.pending(store, now_ns) if one.state_at(now_ns) is State.PENDING)
        response.approvals.extend(_approval(store, policy, one, now_ns) for one in islice(pending, PROPOSALS_SHOWN_MAX))
        if next(pending, None) is not None:
            response.truncated_policies.append(policy.name)
    response.approvals.sort(key=lambda one: one.create_time_ns)
    return response


def counted_approvals(store: LedgerStore, policies: Iterable[Policy], now_ns: int) -> pb.ListApprovalsResponse:
    return pb.ListApprovalsResponse(counts={one.name: one.count(store, now_ns) for one in policies})


def find_approval(
    store: LedgerStore, policies: Iterable[Policy], request_id: str, now_ns: int
) -> pb.GetApprovalResponse:
    found = ((policy, policy.find(store, request_id)) for policy in policies)
    return pb.GetApprovalResponse(approvals=[_approval(store, policy, one, now_ns) for policy, one in found if one])


def _approval(store: LedgerStore, policy: Policy, request: ApprovalRequest, now_ns: int) -> pb.Approval:
    state, missing = request.state_at(now_ns), approvers_missing(request.approvers_needed, request.approvers)
    return pb.Approval(
        policy=policy.name, request_id=request.request_id, state=STATES[state], summary=request.summary,
        maker=request.maker, create_time_ns=request.create_time_ns, expire_time_ns=request.expire_time_ns,
        approvers_missing=max(missing, 1) if state is State.PENDING else 0,
        checker=request.checker, rejection_reason=rejection_reason(store, request),
    )  # fmt: skip


def rejection_reason(store: LedgerStore, request: ApprovalRequest) -> str:
    """Return the reason that the checker sent with the rejecting call, or else the checker's comment.

    The reason is stored in the audit record of the log entry that holds the decision.
    """
    decision = request.decision
    if request.state is not State.REJECTED or decision is None:
        return ""
    (batch,) = store.export(decision.position, decision.position, 1)
    section = raft_pb2.Commands.FromString(open_batch(batch).entry.commands)
    if isinstance(decision, RecordVersion):
        written = [[(put.key, put.body) for put in writes_of(one)] for one in section.commands]
        field, offset = "commands", [(decision.key, decision.body) in own for own in written].index(True)
    else:
        field, offset = "transfers", decision.offset
    own = (one for one in section.audit if one.reason and is_same_person(one.person, request.checker))
    return "; ".join(one.reason for one in own if _covers(one, field, offset)) or request.comment


def _covers(record: raft_pb2.AuditRecord, field: str, offset: int) -> bool:
    """Return whether an audit record covers the item at this offset.

    A record without ranges covers everything, because it belongs to a writer that merges the changes of several calls.
    """
    bounds = getattr(record, field)
    is_shared = not (record.commands or record.payments or record.transfers)
    return is_shared or any(first <= offset < end for first, end in zip(bounds[::2], bounds[1::2], strict=True))
