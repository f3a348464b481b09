"""Records who froze an account and why, because the ledger has one frozen flag for freezes of different authority."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

import numpy as np
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import SUB_ACCOUNT_KINDS, AccountFlag, Column
from node.ledger.history import Int64s
from node.ledger.records import Records, TransferFlag
from node.ledger.rules import GIVEN_BACK
from node.ledger.statuses import Status, TransferCode
from node.payments.plan import derived_id
from node.service.accounts.customer_records import SUSPENSION, Suspension
from node.service.accounts.status import account_of, is_closed
from node.service.accounts.sub_accounts import owner_of
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import BUSINESS, CARE
from node.storage.books.ledger_store import LedgerStore

_FROZEN = int(AccountFlag.FROZEN)


class Freeze(JsonRecord, frozen=True):
    """The latest freeze by staff or an operator, keyed by account number. The record's author is the person."""

    role: str
    reason: str


class LegalFreeze(JsonRecord, frozen=True):
    """A freeze that the law demands, keyed by account number. Only ComplianceService sets or lifts it."""

    is_set: bool = False
    was_frozen: bool = False  # whether somebody else had frozen the account before
    freeze_version: int = 0  # the version of FREEZE at that time; a later one means that somebody has frozen it since


FREEZE = RecordType("account_freeze", NUMBER_KEY, versioned_json(Freeze))
LEGAL_FREEZE = RecordType("account_freeze_lock", NUMBER_KEY, versioned_json(LegalFreeze))


def has_legal_freeze(store: LedgerStore, account: int, unapplied: Iterable[raft_pb2.Command] = ()) -> bool:
    """Return whether the account has a legal freeze, or gets one from the `unapplied` commands."""
    written = (LEGAL_FREEZE.written_by(one) for one in unapplied if changes_freeze(one, account))
    return any(one is not None and one.is_set for one in written) or LEGAL_FREEZE.read_or_empty(store, account).is_set


def check_legal_freezes(
    store: LedgerStore, commands: Iterable[raft_pb2.Command], unapplied: Callable[[], Iterable[raft_pb2.Command]]
) -> None:
    """Raise InvalidRequestError if a command would lift a legal freeze, or close an account that has one.

    `unapplied` returns the commands that are queued or proposed. A legal freeze among them counts too, because it
    precedes these commands in the log. The caller must therefore submit them without waiting in between.

    The message gives no reason, because neither staff nor the customer may learn of a compliance case.
    """
    for command in commands:
        change, replaced, account = command.change_flags, command.set_flags, account_of(command)
        unfreezes = change.remove & _FROZEN or (command.HasField("set_flags") and not replaced.flags & _FROZEN)
        closes = (change.add | replaced.flags) & AccountFlag.CLOSED
        is_new = (unfreezes or closes) and store.remembered(command.request_id) is None
        if is_new and has_legal_freeze(store, account, unapplied()):
            raise InvalidRequestError(f"account_number: account {account} cannot be unfrozen or closed at present")


def legal_refusals(
    store: LedgerStore, transfers: Records, unapplied: Callable[[], Iterable[raft_pb2.Command]]
) -> Iterator[tuple[int, Status]]:
    """Yield the offset and refusal of each new transfer that would pass a legal freeze because of its code."""
    is_paid_out = (transfers["code"] == TransferCode.COURT_HOLD) & (transfers["flags"] & TransferFlag.POST > 0)
    is_given_back = np.isin(transfers["code"], GIVEN_BACK) & (transfers["flags"] & TransferFlag.VOID == 0)
    for at in np.flatnonzero(is_paid_out | is_given_back).tolist():
        one = transfers[at]
        if store.lookup_transfer(int(one["id_hi"]) << 64 | int(one["id_lo"])) is not None:
            continue
        if is_paid_out[at] and (
            held := store.lookup_transfer(int(one["pending_id_hi"]) << 64 | int(one["pending_id_lo"]))
        ):
            one = held.record
        for side, status in ("debit", Status.DEBIT_ACCOUNT_FROZEN), ("credit", Status.CREDIT_ACCOUNT_FROZEN):
            account = int(one[f"{side}_account"])
            if 0 < account <= store.accounts_total and has_legal_freeze(
                store, owner_of(store, account) or account, unapplied()
            ):
                yield at, status
                break


def legally_frozen(store: LedgerStore, accounts: Int64s, unapplied: Sequence[raft_pb2.Command]) -> list[int]:
    """Return those of many accounts whose holder has a legal freeze. It reads no record for an ordinary account."""
    accounts = accounts[(accounts > 0) & (accounts <= store.accounts_total)]
    if all(one.put_document.kind != LEGAL_FREEZE.name for one in unapplied):
        is_frozen = store.columns[accounts, Column.FLAGS] & _FROZEN > 0
        accounts = accounts[is_frozen | (store.columns[accounts, Column.KIND] >= min(SUB_ACCOUNT_KINDS))]
    return [one for one in set(accounts.tolist()) if has_legal_freeze(store, owner_of(store, one) or one, unapplied)]


def changes_freeze(command: raft_pb2.Command, account: int) -> bool:
    """Return whether a command can change the account's frozen flag or its legal freeze."""
    if command.WhichOneof("action") in ("change_flags", "set_flags"):
        return account_of(command) == account
    return (command.put_document.kind, command.put_document.key) == (LEGAL_FREEZE.name, LEGAL_FREEZE.key(account))


def freeze_of(store: LedgerStore, account: int) -> ledger_pb2.Freeze | None:
    """Return the account's freeze, or None if it is not frozen. It is empty if an older release froze the account.

    A legal freeze is shown as an operator's freeze without a reason.
    """
    if not 0 < account <= store.accounts_total or not store.columns[account, Column.FLAGS] & _FROZEN:
        return None
    if (legal := LEGAL_FREEZE.newest(store, account)) is not None and legal.value.is_set:
        return ledger_pb2.Freeze(role="operator", time_ns=legal.timestamp_ns)
    suspension, record = SUSPENSION.newest(store, account), FREEZE.newest(store, account)
    if suspension is not None and (business := suspension.value.business):
        return ledger_pb2.Freeze(role=BUSINESS, person=business, time_ns=suspension.timestamp_ns)
    if record is None:
        return ledger_pb2.Freeze()
    role, reason = record.value.role, record.value.reason
    return ledger_pb2.Freeze(role=role, person=record.author, reason=reason, time_ns=record.timestamp_ns)


def is_above_care(store: LedgerStore, account: int) -> bool:
    """Return whether the account has a freeze that customer care may not lift alone, which includes an unknown one."""
    freeze = freeze_of(store, account)
    return freeze is not None and freeze.role not in (CARE, BUSINESS)


def depends_on_freeze(update: ledger_pb2.AccountUpdate) -> bool:
    flags = update.change_flags
    return update.HasField("set_flags") or bool((flags.add | flags.remove) & (_FROZEN | AccountFlag.CLOSED))


def for_other_wallets(
    store: LedgerStore, update: ledger_pb2.AccountUpdate, wallets_of: Callable[[LedgerStore, int], list[int]]
) -> Iterator[ledger_pb2.AccountUpdate]:
    """Yield the updates that extend a new freeze to the person's other wallets, or that end that same freeze."""
    account, change = update.account_number, update.change_flags
    flags = ledger_pb2.FlagChange(add=change.add & _FROZEN, remove=change.remove & _FROZEN)
    if flags.add == flags.remove:
        return
    freeze = freeze_of(store, account)
    for wallet in wallets_of(store, account):
        applies = flags.add or (freeze and freeze.time_ns and freeze == freeze_of(store, wallet))
        if applies and not is_closed(store, account):
            request_id = derived_id(int.from_bytes(update.request_id), "other wallet", wallet).to_bytes(16)
            yield ledger_pb2.AccountUpdate(request_id=request_id, account_number=wallet, change_flags=flags)


def freeze_records(
    store: LedgerStore, updates: Iterable[ledger_pb2.AccountUpdate], person: str, freeze: Freeze
) -> Iterator[raft_pb2.Command]:
    """Yield a record for each update that freezes an account, to be logged in the same entry.

    Care's freeze never replaces one of higher authority, or care could freeze again and then unfreeze. `set_flags`
    repeats the flags that it keeps, so it counts only if the account is not frozen yet.
    """
    for update in updates:
        account = update.account_number
        if not 0 < account <= store.accounts_total:
            continue
        freezes = update.change_flags.add & _FROZEN or (update.set_flags & _FROZEN and not _by_staff(store, account))
        if freezes and not (freeze.role == CARE and is_above_care(store, account)):
            yield FREEZE.put(account, freeze, author=person or None)


def _by_staff(store: LedgerStore, account: int) -> bool:
    return (freeze := freeze_of(store, account)) is not None and freeze.role != BUSINESS


def takeovers(store: LedgerStore, commands: Iterable[raft_pb2.Command]) -> Iterator[raft_pb2.Command]:
    """Yield the commands that end a business's right to unfreeze, to be logged with an operator's flag changes.

    The ledger has one frozen flag, whoever set it. When an operator sets or clears that flag, a business that had
    frozen the account therefore loses its right to unfreeze it.
    """
    for command in commands:
        change, account = command.change_flags, account_of(command)
        is_touched = command.HasField("set_flags") or (change.add | change.remove) & AccountFlag.FROZEN
        if is_touched and SUSPENSION.version(store, account):
            request_id = derived_id(int.from_bytes(command.request_id, "big"), "takeover")
            yield SUSPENSION.put(account, Suspension(), request_id=request_id)
