"""Holds money for a court order.

A hold has no record. It is the holder's reservations that have the code COURT_HOLD and the order's reference as their
narrative. They have no time-out, so only an approved proposal ends them.
"""

from __future__ import annotations

import unicodedata
from collections import defaultdict
from collections.abc import Iterator, Sequence

import numpy as np
from kibubu.holdings.v1 import holdings_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import Column
from node.ledger.records import TRANSFER, TransferFlag, reference_of
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, derived_id, pack_chain
from node.service.accounts.sub_accounts import owner_of
from node.service.accounts.suspense import suspense_account
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.reservations import letters_of
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments import waits
from node.service.payments.history import payment_id_of
from node.service.payments.holdings import fund_accounts, recovery_of
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore, StoredTransfer

ACCOUNT = "court-orders"  # the system account that receives a hold which is paid out
REFERENCE_BYTES_MAX, RESERVATIONS_MAX, ATTEMPTS_MAX = 32, 200, 8
_CODE = TransferCode.COURT_HOLD


def checked_reference(typed: str) -> str:
    reference = unicodedata.normalize("NFC", " ".join(typed.split()).upper())
    if not reference.isprintable() or not 0 < len(reference.encode()) <= REFERENCE_BYTES_MAX:
        raise InvalidRequestError(f"reference: must be 1 to {REFERENCE_BYTES_MAX} bytes of printable text")
    return reference


def holds_of(view: LedgerView, holder: int) -> defaultdict[str, list[StoredTransfer]]:
    """Return the reservations of each hold, by its reference."""
    holds, store = defaultdict(list), view.store
    for account in fund_accounts(store, holder):
        for leg in map(store.transfer_at, store.waiting_references((_CODE,), debit_account=account)):
            if store.rules_at(leg.position) >= ATOMIC_GROUPS:  # Before that, any client could use the code.
                holds[_reference_in(leg)].append(leg)
    return holds


def listed(view: LedgerView, holder: int) -> Iterator[pb.Holding]:
    for reference, legs in holds_of(view, holder).items():
        yield pb.Holding(
            kind=pb.HOLDING_KIND_RESERVED, name="court_hold", amount_minor=sum_minor(legs), reference=reference
        )


def sum_minor(legs: Sequence[StoredTransfer]) -> int:
    return sum(int(one.record["amount_minor"]) for one in legs)


async def place(
    view: LedgerView, admission: Admission, request_id: int, holder: int, reference: str, total_minor: int
) -> None:
    """Reserve what the hold still lacks, in one chain. If a payment takes the money first, divide the amount again."""
    store, ledger = view.store, view.store.columns.item(holder, Column.LEDGER)
    for attempt in range(ATTEMPTS_MAX):
        chain_id = derived_id(request_id, f"court hold {holder} {total_minor} {reference}", attempt)
        if store.lookup_transfer(chain_id) is None:
            court = await suspense_account(store, admission, ledger, ACCOUNT, "Court orders")
            holds = holds_of(view, holder)
            parts, freeing = recovery_of(view, chain_id, holder, total_minor - sum_minor(holds[reference]))
            if not parts:
                return
            if sum(map(len, holds.values())) + len(parts) > RESERVATIONS_MAX:
                raise InvalidRequestError(
                    f"account_number: its holds may have at most {RESERVATIONS_MAX} parts; end one first"
                )
            legs = [Leg(one, court, minor, _CODE, ledger, narrative=reference.encode()) for one, minor in parts.items()]
            chain = np.frombuffer(bytearray(pack_chain(chain_id, legs)), TRANSFER)
            chain["flags"] |= int(TransferFlag.PENDING)
            await admission.submit(transfers=freeing + chain.tobytes())
        if (first := store.lookup_transfer(chain_id)) is not None and not int(first.outcome["status"]):
            return
    raise InvalidRequestError(
        f"request_id: the ledger refused the hold {ATTEMPTS_MAX} times; freeze the account, and send a new request"
    )


def ending(request_id: int, legs: Sequence[StoredTransfer], *, pays_out: bool) -> bytes:
    """Return the chain that posts or voids a hold's reservations."""
    end = TransferFlag.POST if pays_out else TransferFlag.VOID
    ids = [int(one.record["id_hi"]) << 64 | int(one.record["id_lo"]) for one in legs]
    purpose = f"court hold end {end:d} {len(ids)}"
    return pack_chain(
        0, [Leg(0, 0, 0, _CODE, 0, ends=one, end=end, transfer_id=derived_id(request_id, purpose, one)) for one in ids]
    )


def _reference_in(leg: StoredTransfer) -> str:
    return bytes(leg.record["narrative"]).rstrip(b"\0").decode(errors="replace")


def _proposed(store: LedgerStore, proposed: raft_pb2.Proposed) -> tuple[int, list[StoredTransfer], bool]:
    """Return a proposal's holder, its reservations, and whether it pays them out."""
    ends = np.frombuffer(proposed.transfers, TRANSFER)
    found = (store.lookup_transfer(int(one["pending_id_hi"]) << 64 | int(one["pending_id_lo"])) for one in ends)
    legs = [one for one in found if one is not None]
    account = int(legs[0].record["debit_account"])
    return owner_of(store, account) or account, legs, bool(ends["flags"][0] & TransferFlag.POST)


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    holder, legs, pays_out = _proposed(store, proposed)
    ledger = store.columns.item(holder, Column.LEDGER)
    what = f"{money_text(ledger, sum_minor(legs))} of {account_text(store, holder)}"
    return Summary(
        f"{'Pay out' if pays_out else 'Release'} the court hold {_reference_in(legs[0])}: {what}",
        "The money is on hold.\n",
        f"The money moves to {letters_of(ledger)}/{ACCOUNT}.\n"
        if pays_out
        else "The holder can use the money again, unless it is still in a wait.\n",
    )


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    _, legs, _ = _proposed(store, proposed)
    if any(store.pending_end(reference_of(one.position, one.offset)) for one in legs):
        raise InvalidRequestError("proposal_id: another proposal has already ended this hold; reject this one")


def _complete(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Released money that was waiting before the hold waits again."""
    (_, legs, pays_out), transfers = _proposed(store, proposed), proposed.transfers
    for chain_id in () if pays_out else dict.fromkeys(map(payment_id_of, legs)):
        transfers = waits.with_waits_resumed(store, chain_id, transfers, store.last_timestamp_ns)
    return raft_pb2.Proposed(transfers=transfers)


END = ProposalPolicy("court-hold", _summarise, APPROVERS, _check_approval, _complete)
