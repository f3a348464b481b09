"""Lists the pending approvals of all policies, and finds the reason for a rejection."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from kibubu.config.v1 import config_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.service.approvals.maker_checker import ApprovalRequest, Policy, State, approvers_missing
from node.service.limits import PROPOSALS_SHOWN_MAX
from node.service.records.record_type import RecordVersion
from node.service.rpc.auth import is_same_person
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import LedgerStore

STATES = {
    State.PENDING: pb.PROPOSAL_STATE_WAITS,
    State.APPROVED: pb.PROPOSAL_STATE_APPROVED,
    State.REJECTED: pb.PROPOSAL_STATE_REFUSED,
    State.EXPIRED: pb.PROPOSAL_STATE_LAPSED,
}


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
        written = [(one.put_document.key, one.put_document.body) for one in section.commands]
        field, offset = "commands", written.index((decision.key, decision.body))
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
