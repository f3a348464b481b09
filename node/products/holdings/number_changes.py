"""Gives a customer a new phone number. Its holder can reach all of the holdings, so a second person must approve."""

from __future__ import annotations

from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_NUMBER_CHANGED
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import is_abroad, normalised
from node.ledger.columns import AccountKind, Column
from node.ledger.commands import PHONE
from node.ledger.tiers import NS
from node.payments.plan import derived_id
from node.service.accounts.closings import is_closed
from node.service.accounts.customer_records import ANSWER, Answer, Notice
from node.service.accounts.freezes import has_legal_freeze
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.reservations import letters_of, present_handles
from node.service.approvals.staff_rules import kind_of
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.fraud import rules
from node.service.payments.holdings import funds_minor
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore


def proposed_commands(store: LedgerStore, request_id: bytes, wallet: int, typed: str) -> list[raft_pb2.Command]:
    """Return the commands that add the number, record a SIM swap, remove the old numbers and notify them all."""
    currency = letters_of(store.columns.item(wallet, Column.LEDGER))
    if not currency or kind_of(store, wallet) != AccountKind.CUSTOMER:
        raise InvalidRequestError("account_number: must be the number of a customer's wallet")
    if not (number := normalised(typed, currency)) or is_abroad(number, currency):
        raise InvalidRequestError(f"msisdn: must be a mobile number in the country of {currency}")
    add = raft_pb2.AddHandle(account_number=wallet, handle=raft_pb2.AccountHandle(key=PHONE, value=number))
    _check(store, add)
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


def _removed(proposed: raft_pb2.Proposed) -> list[raft_pb2.AccountHandle]:
    return [one.remove_handle.handle for one in proposed.commands if one.HasField("remove_handle")]


def _phones(store: LedgerStore, wallet: int) -> list[raft_pb2.AccountHandle]:
    handles = present_handles(store.stored_profile(wallet))
    return [raft_pb2.AccountHandle(key=key, value=value) for key, value in handles if key == PHONE]


def _check(store: LedgerStore, add: raft_pb2.AddHandle) -> None:
    wallet = add.account_number
    if is_closed(store, wallet) or has_legal_freeze(store, wallet):
        raise InvalidRequestError(f"account_number: account {wallet} cannot get a new number at present")
    if holder := store.account_by_handle(store.columns.item(wallet, Column.LEDGER), PHONE, add.handle.value):
        raise InvalidRequestError(f"msisdn: {add.handle.value} already belongs to account {holder}")


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    add, old = proposed.commands[0].add_handle, [one.value for one in _removed(proposed)]
    wallet, document = add.account_number, store.document(rules.KIND, rules.KEY)
    funds = money_text(store.columns.item(wallet, Column.LEDGER), funds_minor(store, wallet))
    is_listed = document is not None and any(one.msisdn in old for one in rules.rules_of(document.body).lists)
    return Summary(
        f"Change the phone number of {account_text(store, wallet)}",
        f"{', '.join(old) or 'no number'}\nhas {funds} in the wallet and savings\n"
        + "the old number is on a fraud list, which will not cover the new one\n" * is_listed,
        f"{add.handle.value} replaces {', '.join(old) or 'no number'}\nthe change counts as a SIM swap\n",
    )


def _completed(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Check again, and begin the cool-down of the SIM swap with the approval."""
    done = raft_pb2.Proposed(commands=proposed.commands)
    add, swap, *_ = done.commands
    _check(store, add.add_handle)
    if _removed(done) != _phones(store, add.add_handle.account_number):
        raise InvalidRequestError("proposal_id: the customer's number has changed meanwhile; reject this proposal")
    swap.set_sim_swap_time.swapped_s = store.last_timestamp_ns // NS
    return done


POLICY = ProposalPolicy("number-change", _summarise, APPROVERS, complete=_completed)
