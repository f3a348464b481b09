"""Ends a payment's wait early, if a second approver agrees."""

from __future__ import annotations

from kibubu.holdings.v1 import holdings_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.payments.plan import derived_id
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments import waits
from node.service.payments.history import PaymentHistory, id_of, receipt_text, reference_text
from node.service.payments.outside import outside_party
from node.service.payments.view import LedgerView
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore, StoredPayment

REASON_LENGTH_MAX = 200


def proposed_command(view: LedgerView, request: pb.ProposeWaitReleaseRequest, maker: str) -> raft_pb2.Command:
    request_id, reason = id_from_bytes(request.request_id, "request_id"), request.reason.strip()
    if not 0 < len(reason) <= REASON_LENGTH_MAX or not reason.isprintable():
        raise InvalidRequestError(f"reason: must have 1 to {REASON_LENGTH_MAX} printable characters")
    stored = view.past.payment(id_from_bytes(request.payment_id, "payment_id"))
    if stored is None or not waits.ends_ns(view.store, stored, view.time_ns()):
        raise InvalidRequestError("payment_id: must name a payment whose money is waiting")
    return waits.RELEASE.put(id_of(stored), reason, request_id=request_id, author=maker, replaces_version=0)


def _payment(store: LedgerStore, proposed: raft_pb2.Proposed) -> StoredPayment:
    key = proposed.commands[0].put_document.key
    if (stored := store.lookup_payment(int(key, 16))) is None:
        raise LookupError(f"the waiting payment {key} is not in the ledger")
    return stored


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    stored = _payment(store, proposed)
    record, payee = stored.record, account_text(store, PaymentHistory(store).received(stored).account)
    if waits.waits_with_payer(stored):
        party = outside_party(store, stored)
        payee = f"{party.number} at {party.institution_name}" if party is not None else reference_text(stored)
    money = money_text(int(record["ledger"]), int(record["amount_minor"]))
    payer, reason = account_text(store, int(record["payer_account"])), waits.RELEASE.written_by(proposed.commands[0])
    return Summary(
        f"End the wait of {receipt_text(store, stored)}: {money} from {payer} to {payee}",
        "The money is waiting, and can still be recovered.\n",
        f"The recipient can use the money at once.\nEvidence: {reason}\n",
    )


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    if not waits.ends_ns(store, _payment(store, proposed), now_ns):
        raise InvalidRequestError("proposal_id: this money is no longer waiting; reject the proposal")


def _complete(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Void the reservations that remain at the approval, because a part may have been recovered meanwhile."""
    number, found = int.from_bytes(proposed.commands[0].request_id), waits.of_payment(store, _payment(store, proposed))
    voids = (one.void(derived_id(number, "wait-release", one.transfer_id)) for one in found)
    return raft_pb2.Proposed(commands=proposed.commands, transfers=b"".join(voids))


POLICY = ProposalPolicy("wait-release", _summarise, APPROVERS, _check_approval, _complete)
