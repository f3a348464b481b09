"""Describes outgoing payments to staff, and builds the resolutions that need a second approver.

A resolution replaces the version of the record that its maker saw. If the partner answers first, the partner's answer
stands, and the approval has no effect on that payment.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import groupby

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.ledger.ruleset import ATOMIC_GROUPS
from node.products.rails.records import outgoing
from node.products.rails.records.destinations import party_of
from node.products.rails.records.outgoing import DETAIL_LENGTH_MAX, FOLLOW_UP, PROGRESS, OutgoingState, Standing
from node.products.rails.rules import booking
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary
from node.service.payments.history import PaymentHistory, receipt_text, reference_text
from node.service.payments.view import LedgerView
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore, StoredPayment


def resolutions_of(standing: Standing) -> list[pb.Resolution.ValueType]:
    if standing.progress.state is OutgoingState.NEEDS_REVIEW:
        return [pb.RESOLUTION_DELIVERED, pb.RESOLUTION_REFUND] if standing.may_have_left else [pb.RESOLUTION_REFUND]
    return [pb.RESOLUTION_CLOSE] if standing.follow_up.is_open and not standing.is_refund_automatic else []


def _takes_tokens(standing: Standing) -> bool:
    is_settled = standing.public_state == pb.STATE_SETTLED and not standing.is_pending
    is_prepaid = standing.payment.kind in outgoing.PREPAID_KINDS
    return is_prepaid and (is_settled or pb.RESOLUTION_DELIVERED in resolutions_of(standing))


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
        receipt=receipt_text(view.store, booking.stored_of(view, payment)),
        partner=payment.partner,
        state=standing.public_state,
        payer_account=payment.payer_account,
        recipient=payment.recipient,
        amount_minor=payment.amount_minor,
        currency=payment.currency,
        create_time_ns=payment.create_time_ns,
        not_before_time_ns=standing.due_ns if payment.wait_s else 0,
        send_time_ns=progress.send_time_ns,
        provider_reference=progress.provider_reference,
        detail=standing.follow_up.detail or progress.detail,
        review_reason=_review_reason(standing),
        resolutions=resolutions_of(standing),
        kind=payments_pb2.PaymentKind.ValueType(payment.kind),
        institution_name=payment.destination.institution_name if payment.destination is not None else "",
        recipient_name=payment.destination.name if payment.destination is not None else "",
        discount_minor=progress.discount_minor,
        may_be_cancelled=standing.may_be_sent,
        takes_tokens=_takes_tokens(standing),
    )


def changes_of(store: LedgerStore, standing: Standing) -> list[pb.Change]:
    key, final = standing.payment.key, outgoing.PUBLIC_STATES[standing.progress.state]
    changes = [pb.Change(time_ns=standing.payment.create_time_ns, state=pb.STATE_RESERVED)]
    # A renewed intent must not look like a second send.
    for _, (step, *_) in groupby(reversed(PROGRESS.versions(store, key)), lambda one: (one.value, one.author)):
        state = outgoing.PUBLIC_STATES[step.value.state]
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


def to_propose(transaction: Transaction) -> list[raft_pb2.Command]:
    """Return a transaction's commands without their random request IDs, so that a retry is the same proposal."""
    commands = transaction.commands()
    for command in commands:
        command.request_id = b""
    return commands


def is_outdated(store: LedgerStore, proposed: raft_pb2.Proposed) -> bool:
    """Return whether a record that the proposal writes has changed since its maker read it."""
    return not all(_is_current(store, one.put_document) for one in proposed.commands)


def _is_current(store: LedgerStore, put: raft_pb2.PutDocument) -> bool:
    return store.document_version(put.kind, put.key) == put.replaces_version


def resolving(
    view: LedgerView, payments: Sequence[outgoing.Outgoing], request: pb.ProposeResolutionRequest, maker: str
) -> list[raft_pb2.Command]:
    """Return the commands that an approval applies. Raises InvalidRequestError if any payment does not allow them."""
    # An older node would not show tokens or further payments to the checker.
    if (request.tokens or len(payments) > 1) and view.store.rules < ATOMIC_GROUPS:
        field = "tokens" if request.tokens else "more_payment_ids"
        raise InvalidRequestError(f"{field}: a node still runs an older release; upgrade all nodes first")
    if request.tokens and (len(payments) > 1 or request.resolution != pb.RESOLUTION_DELIVERED):
        raise InvalidRequestError("tokens: must belong to one payment that was delivered")
    tokens, count_max, length_max = request.tokens, outgoing.TOKENS_MAX, outgoing.TOKEN_LENGTH_MAX
    are_valid = (one.strip() and one.isascii() and one == outgoing.printable(one, length_max) for one in tokens)
    if len(tokens) > count_max or not all(are_valid):
        raise InvalidRequestError(f"tokens: at most {count_max}, each of 1 to {length_max} printable ASCII characters")
    return [command for payment in payments for command in _resolving(view, payment, request, maker)]


def _resolving(
    view: LedgerView, payment: outgoing.Outgoing, request: pb.ProposeResolutionRequest, maker: str
) -> list[raft_pb2.Command]:
    store, reason, key = view.store, checked_reason(request.reason), payment.key
    # Read the versions first: if an entry is applied in between, the command is outdated rather than wrong.
    progress_version, follow_up_version = PROGRESS.version(store, key), FOLLOW_UP.version(store, key)
    standing, receipt = outgoing.standing_of(store, payment), receipt_text(store, booking.stored_of(view, payment))
    if request.tokens:
        if not _takes_tokens(standing):
            raise InvalidRequestError(f"tokens: {receipt} must be airtime or a bill, and be settled or in review")
    elif not (allowed := resolutions_of(standing)):
        raise InvalidRequestError(f"payment_id: {receipt} is not waiting for a resolution")
    elif request.resolution not in allowed:
        names = " or ".join(pb.Resolution.Name(one).removeprefix("RESOLUTION_").lower() for one in allowed)
        raise InvalidRequestError(f"resolution: must be {names} for {receipt}")
    if request.resolution == pb.RESOLUTION_CLOSE:
        closed = replace(standing.follow_up, is_open=False, detail=reason)
        return [FOLLOW_UP.put(key, closed, author=maker, replaces_version=follow_up_version)]
    state = OutgoingState.SETTLED if request.resolution == pb.RESOLUTION_DELIVERED else OutgoingState.FAILED
    resolved = replace(standing.progress, state=state, detail=reason, tokens=tuple(request.tokens))
    command = PROGRESS.put(key, resolved, author=maker, replaces_version=progress_version)
    if not standing.progress.is_final:  # The booking hands over the tokens.
        return [command]
    return [command, booking.entering_tokens(payment, request.tokens, maker)]


def _only_enters_tokens(proposed: raft_pb2.Proposed) -> bool:
    return proposed.commands[-1].put_document.kind == booking.TOKENS.name


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    key = proposed.commands[0].put_document.key
    if _only_enters_tokens(proposed) and FOLLOW_UP.read_or_empty(store, key).is_reversed:
        raise InvalidRequestError("proposal_id: the partner has reversed this payment, so the payer gets no token")


def _with_bookings(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Leave out the payments that have changed since the proposal, and end the reservations of the others."""
    current = [one for one in proposed.commands if _is_current(store, one.put_document)]
    if not current or _only_enters_tokens(proposed):
        return proposed
    transaction = Transaction(store, store.last_timestamp_ns, current[0].put_document.author)
    for put in (one.put_document for one in current):
        if put.kind == PROGRESS.name and (payment := outgoing.outgoing_of(store, _stored_at(store, put.key))):
            booking.add_end(store, transaction, payment, PROGRESS.decode(put.body))
    return raft_pb2.Proposed(commands=[*current, *transaction.commands()], transfers=transaction.transfers)


def _stored_at(store: LedgerStore, key: str) -> StoredPayment:
    stored = PaymentHistory(store).payment_of(store.transfer_at(int(key.rpartition("/")[2], 16)))
    if stored is None:
        raise LookupError(f"the outgoing payment {key} is not in the ledger")
    return stored


def _total(payments: Sequence[StoredPayment]) -> str:
    totals = Counter[int]()
    for one in payments:
        totals[int(one.record["ledger"])] += int(one.record["amount_minor"])
    return " and ".join(BY_NUMBER[ledger].text(minor) for ledger, minor in totals.items())


def _named(store: LedgerStore, stored: StoredPayment) -> str:
    if (party := party_of(store, stored)) is not None:
        return f"{receipt_text(store, stored)}, {_total([stored])} to {party.number} at {party.institution_name}"
    return f"{receipt_text(store, stored)}, airtime of {_total([stored])} for {reference_text(stored)}"


def _masked(token: str) -> str:
    """Show only a token's end, because every approver can read a proposal, and anybody can redeem a voucher."""
    return token[len(token) - min(4, len(token) // 3) :].rjust(len(token), "*")


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    puts = [one.put_document for one in proposed.commands if one.put_document.kind != booking.TOKENS.name]
    if puts[0].kind == PROGRESS.name:
        progress = PROGRESS.decode(puts[0].body)
        action = "Charge the payer for" if progress.state is OutgoingState.SETTLED else "Refund"
        notes = [*(f"Token: {_masked(one)}" for one in progress.tokens), f"Evidence: {progress.detail}"]
    else:
        action = "Close the review of"
        notes = [f"Evidence: {FOLLOW_UP.decode(puts[0].body).detail}"]
    now = "The payment is in review." if len(puts) == 1 else "The payments are in review."
    if _only_enters_tokens(proposed):
        action, now = "Send the tokens of", "The payment is settled. These tokens replace any earlier ones."
    payments = {put.key: _stored_at(store, put.key) for put in puts}
    outdated = (payments[put.key] for put in puts if not _is_current(store, put))
    if changed := [receipt_text(store, one) for one in outdated]:
        now = f"Approving has no effect on what has changed since this was proposed: {', '.join(changed)}."
    lines = [f"{action} {_named(store, one)}" for one in payments.values()]
    what = lines[0]
    if len(puts) > 1:
        what = f"{action} {len(puts)} outgoing payments, {_total([*payments.values()])} in total"
    return Summary(what, now, "\n".join([*(f"{line}." for line in lines), *notes]))


RESOLUTION = ProposalPolicy("outgoing", _summarise, APPROVERS, _check_approval, _with_bookings)
