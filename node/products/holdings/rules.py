"""The changes that staff make to holdings: court holds, early releases of waits, and new phone numbers.

Ending a court hold or a wait needs a second approver. So does a new phone number, because its holder can reach all of
the holdings.

A hold has no record. It is the holder's reservations that have the code COURT_HOLD and the order's reference as their
narrative. They have no time-out, so only an approved proposal ends them.
"""

from __future__ import annotations

import unicodedata
from collections import defaultdict
from collections.abc import Iterator, Sequence

import numpy as np
from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_NUMBER_CHANGED
from kibubu.holdings.v1 import holdings_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import is_abroad, normalised
from node.ledger.columns import AccountKind, Column
from node.ledger.commands import PHONE
from node.ledger.records import TRANSFER, TransferFlag, reference_of
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from node.ledger.tiers import NS
from node.payments.plan import Leg, derived_id, pack_chain
from node.service.accounts.customer_records import ANSWER, Answer, Notice
from node.service.accounts.freezes import has_legal_freeze
from node.service.accounts.status import is_closed
from node.service.accounts.sub_accounts import owner_of
from node.service.accounts.suspense import suspense_account
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.reservations import letters_of, present_handles
from node.service.approvals.staff_rules import kind_of
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.fraud import rules
from node.service.payments import waits
from node.service.payments.history import PaymentHistory, id_of, payment_id_of, receipt_text, reference_text
from node.service.payments.holdings import fund_accounts, funds_minor, recovery_of
from node.service.payments.parties import outside_party
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

COURT_ACCOUNT = "court-orders"  # the system account that receives a hold which is paid out
REFERENCE_BYTES_MAX, RESERVATIONS_MAX, ATTEMPTS_MAX = 32, 200, 8
_CODE = TransferCode.COURT_HOLD
REASON_LENGTH_MAX = 200


def checked_reference(typed: str) -> str:
    reference = unicodedata.normalize("NFC", " ".join(typed.split()).upper())
    if not reference.isprintable() or not 0 < len(reference.encode()) <= REFERENCE_BYTES_MAX:
        raise InvalidRequestError(f"reference: must be 1 to {REFERENCE_BYTES_MAX} bytes of printable text")
    return reference


def court_holds_of(view: LedgerView, holder: int) -> defaultdict[str, list[StoredTransfer]]:
    """Return the reservations of each hold, by its reference."""
    holds, store = defaultdict(list), view.store
    for account in fund_accounts(store, holder):
        for leg in map(store.transfer_at, store.waiting_references((_CODE,), debit_account=account)):
            if store.rules_at(leg.position) >= ATOMIC_GROUPS:  # Before that, any client could use the code.
                holds[_reference_in(leg)].append(leg)
    return holds


def listed_court_holds(view: LedgerView, holder: int) -> Iterator[pb.Holding]:
    for reference, legs in court_holds_of(view, holder).items():
        yield pb.Holding(
            kind=pb.HOLDING_KIND_RESERVED, name="court_hold", amount_minor=sum_minor(legs), reference=reference
        )


def sum_minor(legs: Sequence[StoredTransfer]) -> int:
    return sum(int(one.record["amount_minor"]) for one in legs)


async def place_court_hold(
    view: LedgerView, admission: Admission, request_id: int, holder: int, reference: str, total_minor: int
) -> None:
    """Reserve what the hold still lacks, in one chain. If a payment takes the money first, divide the amount again."""
    store, ledger = view.store, view.store.columns.item(holder, Column.LEDGER)
    for attempt in range(ATTEMPTS_MAX):
        chain_id = derived_id(request_id, f"court hold {holder} {total_minor} {reference}", attempt)
        if store.lookup_transfer(chain_id) is None:
            court = await suspense_account(store, admission, ledger, COURT_ACCOUNT, "Court orders")
            holds = court_holds_of(view, holder)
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


def court_hold_ending(request_id: int, legs: Sequence[StoredTransfer], *, pays_out: bool) -> bytes:
    """Return the chain that posts or voids a hold's reservations."""
    end = TransferFlag.POST if pays_out else TransferFlag.VOID
    ids = [int(one.record["id_hi"]) << 64 | int(one.record["id_lo"]) for one in legs]
    purpose = f"court hold end {end:d} {len(ids)}"
    ends = [Leg(0, 0, 0, _CODE, 0, ends=one, end=end, transfer_id=derived_id(request_id, purpose, one)) for one in ids]
    return pack_chain(0, ends)


def _reference_in(leg: StoredTransfer) -> str:
    return bytes(leg.record["narrative"]).rstrip(b"\0").decode(errors="replace")


def _proposed_hold_end(store: LedgerStore, proposed: raft_pb2.Proposed) -> tuple[int, list[StoredTransfer], bool]:
    """Return a proposal's holder, its reservations, and whether it pays them out."""
    ends = np.frombuffer(proposed.transfers, TRANSFER)
    found = (store.lookup_transfer(int(one["pending_id_hi"]) << 64 | int(one["pending_id_lo"])) for one in ends)
    legs = [one for one in found if one is not None]
    account = int(legs[0].record["debit_account"])
    return owner_of(store, account) or account, legs, bool(ends["flags"][0] & TransferFlag.POST)


def _summarise_hold_end(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    holder, legs, pays_out = _proposed_hold_end(store, proposed)
    ledger = store.columns.item(holder, Column.LEDGER)
    what = f"{money_text(ledger, sum_minor(legs))} of {account_text(store, holder)}"
    verb, result = "Release", "The holder can use the money again, unless it is still in a wait.\n"
    if pays_out:
        verb, result = "Pay out", f"The money moves to {letters_of(ledger)}/{COURT_ACCOUNT}.\n"
    return Summary(f"{verb} the court hold {_reference_in(legs[0])}: {what}", "The money is on hold.\n", result)


def _check_hold_end_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    _, legs, _ = _proposed_hold_end(store, proposed)
    if any(store.pending_end(reference_of(one.position, one.offset)) for one in legs):
        raise InvalidRequestError("proposal_id: another proposal has already ended this hold; reject this one")


def _complete_hold_end(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Released money that was waiting before the hold waits again."""
    (_, legs, pays_out), transfers = _proposed_hold_end(store, proposed), proposed.transfers
    for chain_id in () if pays_out else dict.fromkeys(map(payment_id_of, legs)):
        transfers = waits.with_waits_resumed(store, chain_id, transfers, store.last_timestamp_ns)
    return raft_pb2.Proposed(transfers=transfers)


COURT_HOLD_END = ProposalPolicy(
    "court-hold", _summarise_hold_end, APPROVERS, _check_hold_end_approval, _complete_hold_end
)


def wait_release_command(view: LedgerView, request: pb.ProposeWaitReleaseRequest, maker: str) -> raft_pb2.Command:
    request_id, reason = id_from_bytes(request.request_id, "request_id"), request.reason.strip()
    if not 0 < len(reason) <= REASON_LENGTH_MAX or not reason.isprintable():
        raise InvalidRequestError(f"reason: must have 1 to {REASON_LENGTH_MAX} printable characters")
    stored = view.history.payment(id_from_bytes(request.payment_id, "payment_id"))
    if stored is None or not waits.ends_ns(view.store, stored, view.time_ns()):
        raise InvalidRequestError("payment_id: must name a payment whose money is waiting")
    return waits.RELEASE.put(id_of(stored), reason, request_id=request_id, author=maker, replaces_version=0)


def _waiting_payment(store: LedgerStore, proposed: raft_pb2.Proposed) -> StoredPayment:
    key = proposed.commands[0].put_document.key
    if (stored := store.lookup_payment(int(key, 16))) is None:
        raise LookupError(f"the waiting payment {key} is not in the ledger")
    return stored


def _summarise_wait_release(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    stored = _waiting_payment(store, proposed)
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


def _check_wait_release_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    if not waits.ends_ns(store, _waiting_payment(store, proposed), now_ns):
        raise InvalidRequestError("proposal_id: this money is no longer waiting; reject the proposal")


def _complete_wait_release(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Void the reservations that remain at the approval, because a part may have been recovered meanwhile."""
    number = int.from_bytes(proposed.commands[0].request_id)
    found = waits.of_payment(store, _waiting_payment(store, proposed))
    voids = (one.void(derived_id(number, "wait-release", one.transfer_id)) for one in found)
    return raft_pb2.Proposed(commands=proposed.commands, transfers=b"".join(voids))


WAIT_RELEASE = ProposalPolicy(
    "wait-release", _summarise_wait_release, APPROVERS, _check_wait_release_approval, _complete_wait_release
)


def number_change_commands(store: LedgerStore, request_id: bytes, wallet: int, typed: str) -> list[raft_pb2.Command]:
    """Return the commands that add the number, record a SIM swap, remove the old numbers and notify them all."""
    currency = letters_of(store.columns.item(wallet, Column.LEDGER))
    if not currency or kind_of(store, wallet) != AccountKind.CUSTOMER:
        raise InvalidRequestError("account_number: must be the number of a customer's wallet")
    if not (number := normalised(typed, currency)) or is_abroad(number, currency):
        raise InvalidRequestError(f"msisdn: must be a mobile number in the country of {currency}")
    add = raft_pb2.AddHandle(account_number=wallet, handle=raft_pb2.AccountHandle(key=PHONE, value=number))
    _check_new_number(store, add)
    old, language = _phones(store, wallet), profile.language if (profile := store.stored_profile(wallet)) else ""
    notices = [Notice(ACCOUNT_CHANGE_NUMBER_CHANGED, currency, "", wallet)]
    notices += (Notice(ACCOUNT_CHANGE_NUMBER_CHANGED, currency, one.value, language=language) for one in old)
    keys = (derived_id(int.from_bytes(request_id), "new number", at).to_bytes(16) for at in range(len(notices)))
    return [
        raft_pb2.Command(request_id=request_id, add_handle=add),
        raft_pb2.Command(set_sim_swap_time=raft_pb2.SetSimSwapTime(account_number=wallet)),
        *(raft_pb2.Command(remove_handle=raft_pb2.RemoveHandle(account_number=wallet, handle=one)) for one in old),
        *(ANSWER.put(key, Answer(0, notice=one), request_id=key) for key, one in zip(keys, notices, strict=True)),
    ]


def _removed_phones(proposed: raft_pb2.Proposed) -> list[raft_pb2.AccountHandle]:
    return [one.remove_handle.handle for one in proposed.commands if one.HasField("remove_handle")]


def _phones(store: LedgerStore, wallet: int) -> list[raft_pb2.AccountHandle]:
    handles = present_handles(store.stored_profile(wallet))
    return [raft_pb2.AccountHandle(key=key, value=value) for key, value in handles if key == PHONE]


def _check_new_number(store: LedgerStore, add: raft_pb2.AddHandle) -> None:
    wallet = add.account_number
    if is_closed(store, wallet) or has_legal_freeze(store, wallet):
        raise InvalidRequestError(f"account_number: account {wallet} cannot get a new number at present")
    if holder := store.account_by_handle(store.columns.item(wallet, Column.LEDGER), PHONE, add.handle.value):
        raise InvalidRequestError(f"msisdn: {add.handle.value} already belongs to account {holder}")


def _summarise_number_change(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    add, old = proposed.commands[0].add_handle, [one.value for one in _removed_phones(proposed)]
    wallet, document = add.account_number, store.document(rules.KIND, rules.KEY)
    funds = money_text(store.columns.item(wallet, Column.LEDGER), funds_minor(store, wallet))
    is_listed = document is not None and any(one.msisdn in old for one in rules.rules_of(document.body).lists)
    return Summary(
        f"Change the phone number of {account_text(store, wallet)}",
        f"{', '.join(old) or 'no number'}\nhas {funds} in the wallet and savings\n"
        + "the old number is on a fraud list, which will not cover the new one\n" * is_listed,
        f"{add.handle.value} replaces {', '.join(old) or 'no number'}\nthe change counts as a SIM swap\n",
    )


def _complete_number_change(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Check again, and begin the cool-down of the SIM swap with the approval."""
    done = raft_pb2.Proposed(commands=proposed.commands)
    add, swap, *_ = done.commands
    _check_new_number(store, add.add_handle)
    if _removed_phones(done) != _phones(store, add.add_handle.account_number):
        raise InvalidRequestError("proposal_id: the customer's number has changed meanwhile; reject this proposal")
    swap.set_sim_swap_time.swapped_s = store.last_timestamp_ns // NS
    return done


NUMBER_CHANGE = ProposalPolicy("number-change", _summarise_number_change, APPROVERS, complete=_complete_number_change)
