"""Helpers for requests that are stored as reserved money, such as reversals and held payments.

Approval posts the reservation, and rejection voids it. The ledger ends a reservation only once, and expires it itself.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from kibubu.raft.v1 import raft_pb2
from kibubu.review.v1 import review_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger import layout
from node.ledger.columns import Column
from node.ledger.commands import FORMER
from node.ledger.history import Profile
from node.ledger.records import TRANSFER, Records, TransferFlag, reference_of
from node.ledger.statuses import Status
from node.service import sources
from node.service.accounts.freezes import has_legal_freeze
from node.service.accounts.sub_accounts import owner_of
from node.service.approvals.maker_checker import State
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore, StoredPayment
from node.storage.books.reservations import HeldChain

_ID_IS_USED = (int(Status.ID_USED_FOR_ANOTHER_TRANSFER), int(Status.ID_USED_OUTSIDE_THIS_CHAIN))
_STATES = {layout.POSTED: State.APPROVED, layout.VOIDED: State.REJECTED, layout.EXPIRED: State.EXPIRED}
REVIEW_STATES = {
    State.PENDING: review_pb2.REVIEW_STATE_WAITING,
    State.APPROVED: review_pb2.REVIEW_STATE_RELEASED,
    State.REJECTED: review_pb2.REVIEW_STATE_REFUSED,
    State.EXPIRED: review_pb2.REVIEW_STATE_EXPIRED,
}


def state_of(store: LedgerStore, stored: StoredPayment | HeldChain) -> State:
    if isinstance(stored, HeldChain):
        reference = stored.first_reference
    else:
        reference = reference_of(stored.position, int(stored.record["first_transfer"]))
    return _STATES.get(store.pending_end(reference), State.PENDING)


def reserved_payment(store: LedgerStore, payment_id: int, status: int) -> StoredPayment | None:
    """Return the payment if it reserved money with this status, even if the reservation has ended since."""
    stored = store.lookup_payment(payment_id) if payment_id else None
    if stored is None or int(stored.record["status"]) != status:
        return None
    return stored if len(stored.legs) and not int(stored.legs[0]["status"]) else None


async def end_reservation(
    store: LedgerStore, admission: Admission, transfers: bytes, transaction: Transaction | None = None,
    term: int | None = None,
) -> Records:  # fmt: skip
    """Submit the posts or voids of a decision with the transaction's writes, and return the reply to the first.

    Their IDs are derived from the reservation, so a retry is recognised. A manual transfer or a refused group can use
    such an ID up. If that has happened and the money is still reserved, they are sent with random IDs.
    """
    ends = np.frombuffer(bytearray(transfers), TRANSFER)

    async def submit() -> Records:
        posted = _still_reserved(store, ends[ends["flags"] & TransferFlag.POST > 0])
        accounts = {int(one[side]) for one in posted for side in ("debit_account", "credit_account")}
        check_not_frozen(store, sorted(accounts), admission.unapplied_commands())
        commands = transaction.commands() if transaction is not None else []
        groups = [(len(commands), len(ends))] if commands else []
        return (await admission.submit(commands=commands, transfers=ends.tobytes(), groups=groups, term=term)).replies

    replies = await submit()
    was_group_refused = (replies["status"] == Status.LINKED_CHAIN_FAILED).all()
    if (was_group_refused or np.isin(replies["status"], _ID_IS_USED).any()) and _still_reserved(store, ends[:1]):
        ids = np.frombuffer(sources.random_bytes(16 * len(ends)), "<u8")
        ends["id_lo"], ends["id_hi"] = ids[::2], ids[1::2]
        replies = await submit()
    first: Records = replies[0]
    return first


def _still_reserved(store: LedgerStore, ends: Records) -> list[Records]:
    found = (store.lookup_transfer(int(one["pending_id_hi"]) << 64 | int(one["pending_id_lo"])) for one in ends)
    return [one.record for one in found if one and not store.pending_end(reference_of(one.position, one.offset))]


def check_not_frozen(store: LedgerStore, accounts: Sequence[int], unapplied: Sequence[raft_pb2.Command] = ()) -> None:
    """Refuse to move reserved money to or from an account with a legal freeze, which the ledger would allow."""
    for account in accounts:
        if has_legal_freeze(store, owner_of(store, account) or account, unapplied):
            raise InvalidRequestError(f"verdict: must be refuse, because account {account} is frozen")


def present_handles(profile: Profile | None) -> list[tuple[str, str]]:
    """Return an account's handles, without the former ones unless it has no other."""
    handles = [*profile.handles] if profile is not None else []
    return [one for one in handles if not one[0].startswith(FORMER)] or handles


def review_party(store: LedgerStore, account: int) -> review_pb2.Party:
    row, profile = store.applied_row(account), store.profile(account)
    balance_minor = int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED])
    return review_pb2.Party(
        account_number=account,
        name=profile.name if profile is not None else "",
        handle=next((value for _, value in present_handles(profile)), ""),
        balance_minor=balance_minor,
        available_minor=balance_minor - int(row[Column.DEBITS_PENDING]),
        create_time_ns=int(row[Column.CREATED_NS]),
        currency=letters_of(int(row[Column.LEDGER])),
    )


def letters_of(ledger: int) -> str:
    """Return the ledger's currency code, or "" if the ledger is not a known currency."""
    known = BY_NUMBER.get(ledger)
    return known.letters if known is not None else ""
