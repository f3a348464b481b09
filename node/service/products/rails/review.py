"""Describes outgoing payments to staff, and builds the resolutions that need a second approver.

A resolution replaces the version of the record that its maker saw. If the partner answers first, the partner's answer
stands, and the approval has no effect.
"""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary
from node.service.payments.history import PaymentHistory, receipt_text, reference_text
from node.service.payments.view import LedgerView
from node.service.products.rails import states
from node.service.products.rails.booking import stored_of
from node.service.products.rails.destinations import party_of
from node.service.products.rails.states import DETAIL_LENGTH_MAX, FOLLOW_UP, PROGRESS, OutgoingState, Standing
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore


def resolutions_of(standing: Standing) -> list[pb.Resolution.ValueType]:
    if standing.progress.state is OutgoingState.NEEDS_REVIEW:
        return [pb.RESOLUTION_DELIVERED, pb.RESOLUTION_REFUND] if standing.may_have_left else [pb.RESOLUTION_REFUND]
    return [pb.RESOLUTION_CLOSE] if standing.follow_up.is_open and not standing.is_refund_automatic else []


def _review_reason(standing: Standing) -> str:
    if not standing.needs_review:
        return ""
    if standing.progress.state is OutgoingState.NEEDS_REVIEW:
        return "The partner has not confirmed the outcome." if standing.may_have_left else "No connector has sent it."
    if standing.is_refund_automatic:
        return "The partner reversed it, and the refund is not booked yet."
    if standing.follow_up.is_reversed:
        return "The partner reversed it, and the payer must be refunded by hand."
    if standing.progress.state is OutgoingState.SETTLED:
        return "The payer was charged, but the partner later reported a failure."
    return "The payer was refunded, but the partner later reported delivery."


def described(view: LedgerView, standing: Standing) -> pb.OutgoingPayment:
    payment, progress = standing.payment, standing.progress
    return pb.OutgoingPayment(
        payment_id=payment.payment_id.to_bytes(16, "big"),
        receipt=receipt_text(view.store, stored_of(view, payment)),
        partner=payment.partner,
        state=standing.public_state,
        payer_account=payment.payer_account,
        recipient=payment.recipient,
        amount_minor=payment.amount_minor,
        currency=payment.currency,
        create_time_ns=payment.create_time_ns,
        send_time_ns=progress.send_time_ns,
        provider_reference=progress.provider_reference,
        detail=standing.follow_up.detail or progress.detail,
        review_reason=_review_reason(standing),
        resolutions=resolutions_of(standing),
        kind=payments_pb2.PaymentKind.ValueType(payment.kind),
        institution_name=payment.destination.institution_name if payment.destination is not None else "",
        recipient_name=payment.destination.name if payment.destination is not None else "",
        discount_minor=progress.discount_minor,
    )


def changes_of(store: LedgerStore, standing: Standing) -> list[pb.Change]:
    key, final = standing.payment.key, states.public_state(standing.progress.state)
    changes = [pb.Change(time_ns=standing.payment.create_time_ns, state=pb.STATE_RESERVED)]
    for step in reversed(PROGRESS.versions(store, key)):
        state = states.public_state(step.value.state)
        changes.append(pb.Change(time_ns=step.timestamp_ns, state=state, author=step.author, detail=step.value.detail))
    for late in reversed(FOLLOW_UP.versions(store, key)):
        state = pb.STATE_REVERSED if late.value.is_reversed else final
        detail = "The payer was refunded." if late.value.is_refunded else late.value.detail
        changes.append(pb.Change(time_ns=late.timestamp_ns, state=state, author=late.author, detail=detail))
    return changes


def checked_reason(text: str) -> str:
    """Return the evidence that staff gave for a proposal. Raises InvalidRequestError."""
    if not 0 < len(reason := text.strip()) <= DETAIL_LENGTH_MAX or not reason.isprintable():
        raise InvalidRequestError(f"reason: must have 1 to {DETAIL_LENGTH_MAX} printable characters")
    return reason


def resolving(
    store: LedgerStore, payment: states.Outgoing, request: pb.ProposeResolutionRequest, maker: str
) -> raft_pb2.Command:
    """Return the command that an approval applies. Raises InvalidRequestError."""
    reason, key = checked_reason(request.reason), payment.key
    # Read the versions first: if an entry is applied in between, the command is outdated rather than wrong.
    progress_version, follow_up_version = PROGRESS.version(store, key), FOLLOW_UP.version(store, key)
    standing = states.standing_of(store, payment)
    if not (allowed := resolutions_of(standing)):
        raise InvalidRequestError("payment_id: this payment is not waiting for a resolution")
    if request.resolution not in allowed:
        names = " or ".join(pb.Resolution.Name(one).removeprefix("RESOLUTION_").lower() for one in allowed)
        raise InvalidRequestError(f"resolution: must be {names} for this payment")
    if request.resolution == pb.RESOLUTION_CLOSE:
        closed = replace(standing.follow_up, is_open=False, detail=reason)
        return FOLLOW_UP.put(key, closed, author=maker, replaces_version=follow_up_version)
    state = OutgoingState.SETTLED if request.resolution == pb.RESOLUTION_DELIVERED else OutgoingState.FAILED
    resolved = replace(standing.progress, state=state, detail=reason)
    return PROGRESS.put(key, resolved, author=maker, replaces_version=progress_version)


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put = proposed.commands[0].put_document
    if put.kind == PROGRESS.name:
        progress = PROGRESS.decode(put.body)
        action = "Charge the payer for" if progress.state is OutgoingState.SETTLED else "Refund"
        reason, version = progress.detail, PROGRESS.version(store, put.key)
    else:
        action, reason, version = (
            "Close the review of",
            FOLLOW_UP.decode(put.body).detail,
            FOLLOW_UP.version(store, put.key),
        )
    first_leg = store.transfer_at(int(put.key.rpartition("/")[2], 16))
    stored = PaymentHistory(store).payment_of(first_leg)
    if stored is None:
        raise LookupError(f"the outgoing payment {put.key} is not in the ledger")
    amount = BY_NUMBER[int(stored.record["ledger"])].text(int(stored.record["amount_minor"]))
    now = "The payment is in review."
    if version != put.replaces_version:
        now = "The payment has changed since this was proposed, so approving it has no effect."
    what = f"{action} {receipt_text(store, stored)}, airtime of {amount} for {reference_text(stored)}"
    if (party := party_of(store, stored)) is not None:
        what = f"{action} {receipt_text(store, stored)}, {amount} to {party.number} at {party.institution_name}"
    return Summary(what, now, f"{what}.\nEvidence: {reason}")


RESOLUTION = ProposalPolicy("outgoing", _summarise, APPROVERS)
