"""Restricts what console users may do through the gRPC methods that they share with operators.

Each check raises InvalidRequestError.
"""

from __future__ import annotations

from collections.abc import Iterable

from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.ruleset import RELATIONS
from node.ledger.usage import SIM_SHIFT
from node.service.accounts.customer_records import CUSTOMER, ID_CLAIMS
from node.service.accounts.freezes import is_above_care
from node.service.api_keys.keys import API_KEY, BUSINESS_ACCOUNT
from node.service.approvals.maker_checker_rules import MakerCheckerRules
from node.service.records.codecs import NUMBER_KEY, TEXT
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import ANALYST, CARE, STAFF
from node.storage.books.ledger_store import LedgerStore

# staff may read these, and change them with a second approver
DOCUMENTS = ("tariff", "tiers", "rates", "allowances", "interest", "protection")
LABEL = "fraud_label"  # the only document of analysts, who need no second approver for it
_RECORDS = (API_KEY.name, BUSINESS_ACCOUNT.name, CUSTOMER.name)  # staff may also decide proposals to change these
CHANGES = RecordType("staff_changes", NUMBER_KEY, TEXT)  # who changed an account, by account number
OUTLETS = (AccountKind.TILL, AccountKind.PAYBILL, AccountKind.AGENT)
HOLDERS = (AccountKind.CUSTOMER, *OUTLETS)
_FROZEN, _LOCKED, _CLOSED = int(AccountFlag.FROZEN), int(AccountFlag.PIN_LOCKED), int(AccountFlag.CLOSED)
_CLOCK_SKEW_NS = 60 * 10**9  # how far a console's clock may be ahead of the leader's


def kind_of(store: LedgerStore, account: int) -> int:
    """Return the account's kind, or 0 if there is no such account."""
    return int(store.columns[account, Column.KIND]) if 0 < account <= store.accounts_total else 0


def check_document(role: str, kind: str) -> None:
    if kind == ID_CLAIMS.name:  # Keys from before encryption are ID numbers, also those of erased people.
        raise InvalidRequestError(f"kind: {kind} cannot be read; use CustomersService.LookupIdNumber")
    allowed = (LABEL,) if role == ANALYST else DOCUMENTS
    if role in STAFF and kind not in allowed:
        raise InvalidRequestError(f"kind: the role {role} may use only {', '.join(allowed)}")


def check_approver(role: str, proposed: raft_pb2.Proposed) -> None:
    """Refuse a console user's decision on a document that only operators may change, such as the fraud rules."""
    for command in proposed.commands:
        if command.HasField("put_document") and command.put_document.kind not in _RECORDS:
            check_document(role, command.put_document.kind)


def check_update(store: LedgerStore, role: str, update: ledger_pb2.AccountUpdate, now_ns: int) -> None:
    if kind_of(store, update.account_number) not in HOLDERS:
        raise InvalidRequestError("account_number: must be the account of a customer, an agent or a business")
    change, flags = update.WhichOneof("change"), update.change_flags
    may_add, may_remove = (_FROZEN | _CLOSED, _FROZEN | _LOCKED) if role == CARE else (_FROZEN, _FROZEN)
    is_of_flags = change == "change_flags" and not flags.add & ~may_add and not flags.remove & ~may_remove
    if not is_of_flags and (role != CARE or change not in ("reset_pin", "block", "set_tier", "set_sim_swap_time_ns")):
        raise InvalidRequestError(f"{change}: the role {role} may not request this change")
    if change == "set_tier":
        check_upgraded(store)
    if change == "set_sim_swap_time_ns":
        # An earlier time would end the cool-down that follows a SIM swap, and a future one would prolong it.
        recorded_ns = (int(store.columns[update.account_number, Column.TIER]) >> SIM_SHIFT) * 10**9
        is_in_range = max(recorded_ns, 10**9) <= update.set_sim_swap_time_ns <= now_ns + _CLOCK_SKEW_NS
        if not is_in_range and store.remembered(update.request_id) is None:
            raise InvalidRequestError(f"{change}: must be after the last recorded SIM swap, and not in the future")


def needs_second_approver(
    store: LedgerStore, two_persons: MakerCheckerRules, role: str, update: ledger_pb2.AccountUpdate
) -> bool:
    """Return whether a console user's account change needs a second approver, even if an operator's would not.

    Unlocking counts even if the account is not locked now. Otherwise one person could block and unlock it repeatedly to
    reset its wrong PIN count. Closing counts like unfreezing, because the owner could then register again.
    """
    account, flags = update.account_number, update.change_flags
    unlocks, closes = bool(flags.remove & _LOCKED), bool(flags.add & _CLOSED)
    if kind_of(store, account) in OUTLETS and (unlocks or closes or update.HasField("reset_pin")):
        return True
    if role == CARE and (closes or flags.remove & _FROZEN) and is_above_care(store, account):
        return True
    return update.HasField("set_tier") or (unlocks and two_persons.of_later_pin(account))


def author_records(
    store: LedgerStore, updates: Iterable[ledger_pb2.AccountUpdate], person: str, now_ns: int
) -> list[raft_pb2.Command]:
    """Return commands that record who changed each account, to be logged in the same entry as the changes.

    Account commands have no author field. The request IDs are random, because a caller could use up derived ones in
    advance.
    """
    transaction = Transaction(store, now_ns, person)
    for update in updates:
        change = str(update.WhichOneof("change"))
        if change == "change_flags":
            change += f" +{update.change_flags.add} -{update.change_flags.remove}"
        transaction.overwrite(CHANGES, update.account_number, change)
    return transaction.commands()


def check_new_account(store: LedgerStore, new: ledger_pb2.NewAccount) -> None:
    may_owe = new.overdraft_limit_minor or new.flags != AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
    if new.kind not in OUTLETS or may_owe or new.pin:
        raise InvalidRequestError("accounts: must be tills, paybills or agents without an overdraft and without a PIN")
    # The checker's summary shows the kind only through the handle, and has one line for each fact.
    if {handle.key for handle in new.handles} - {"msisdn"} != {AccountKind(new.kind).name.lower()}:
        raise InvalidRequestError(
            "handles: must be the account's till, paybill or agent number, and optionally a phone number"
        )
    if not new.name.isprintable():
        raise InvalidRequestError("name: must contain only printable characters")
    if new.ledger not in BY_NUMBER:
        raise InvalidRequestError("ledger: must be the number of a known currency")
    check_upgraded(store)


def check_upgraded(store: LedgerStore) -> None:
    """Raise InvalidRequestError during an upgrade, because an older leader could not show such a proposal."""
    if store.rules < RELATIONS:
        raise InvalidRequestError("a node still runs an older release; upgrade all nodes first")
