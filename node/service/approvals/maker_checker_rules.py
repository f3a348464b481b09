"""Determines which actions need a second approver, from the `two_persons` setting and the daily allowances.

An allowance is how much money one console user may move in a day without a second approver.

Removing anything from the setting needs a second approver too. Without the setting, the only such action is raising the
amount above which held payments need two analysts. The TOML document has three lists:
- `documents`: kinds of configuration document, such as "tariff" and "fraud_rules".
- `accounts`: "overdraft" for letting an account owe more, "pin" for setting a PIN other than its first, and "number"
  for removing the number by which it is paid.
- `transfers`: "issue" for raw transfers from accounts with an unlimited overdraft, and "other" for all other raw
  transfers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER, CURRENCIES, Currency
from kibubu_client.operator import current_operator
from node.ledger.columns import AccountFlag, Column
from node.ledger.documents import KIND_FORM
from node.ledger.records import TRANSFER, TransferFlag
from node.payments.document_rules import check_only_key, parse_toml
from node.service.fraud import thresholds
from node.service.limits import ALLOWANCE_USES_MAX
from node.service.records.codecs import TEXT, TEXT_KEY
from node.service.records.in_force import InForce
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_key
from node.service.rpc.codec import Marks, whole_chains
from node.service.rpc.errors import NotAppliedError
from node.service.rpc.roles import STAFF
from node.storage.books.ledger_store import LedgerStore

KIND, KEY = "two_persons", "all"
OVERDRAFT, PIN, NUMBER = "overdraft", "pin", "number"
ISSUE, OTHER = "issue", "other"
_NAMES = {"accounts": (OVERDRAFT, PIN, NUMBER), "transfers": (ISSUE, OTHER)}
# These follow the same rule as API keys.
_MOVE_MONEY = ("allowances", "interest", "job", "overdraft", "protection", "qr", "rails", "savings", "standing_orders")
_BOUNDED, _LOCKED = int(AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS), int(AccountFlag.PIN_LOCKED)
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)

ALLOWANCES_KIND = "allowances"
FLOAT, REVERSAL, BULK = NAMES = "float", "reversal", "bulk"
# One line for each use, by day, currency, allowance and person.
_ALLOWANCE_USES = RecordType("allowance_uses", TEXT_KEY, TEXT)


@dataclass(frozen=True, slots=True)
class MakerCheckerSetting:
    """The parsed `two_persons` setting: the actions that need a second approver."""

    documents: frozenset[str] = frozenset()
    accounts: frozenset[str] = frozenset()
    transfers: frozenset[str] = frozenset()

    def asks_less_than(self, other: MakerCheckerSetting) -> bool:
        return not (
            self.documents >= other.documents and self.accounts >= other.accounts and self.transfers >= other.transfers
        )


def parse_setting(body: bytes) -> MakerCheckerSetting:
    """Parse a `two_persons` document. Raise ValueError, naming the field and the rule, if it is invalid."""
    found = {}
    for name, values in parse_toml(body).items():
        if name not in ("documents", *_NAMES):
            raise ValueError(f"{name}: unknown field; must be documents, accounts or transfers")
        if not isinstance(values, list) or not all(isinstance(value, str) for value in values):
            raise ValueError(f"{name}: must be a list of strings")
        for value in values:
            if name != "documents" and value not in _NAMES[name]:
                raise ValueError(f"{name}: may contain only {', '.join(_NAMES[name])}, not {value[:40]!r}")
            if name == "documents" and not KIND_FORM.fullmatch(value):
                raise ValueError(f"documents: must list kinds of document, not {value[:40]!r}")
        found[name] = frozenset(values)
    return MakerCheckerSetting(**found)


def check_document(key: str, body: bytes, kinds: frozenset[str]) -> str:
    """Validate a `two_persons` document against the known document kinds, and return its key. Raises ValueError."""
    check_only_key(key, KEY)
    if unknown := parse_setting(body).documents - kinds:
        raise ValueError(f"documents: may contain only {', '.join(sorted(kinds))}, not {min(unknown)!r}")
    return KEY


class MakerCheckerRules:
    """Says whether an action needs a second approver.

    The leader checks this, on the applied state, before proposing.
    """

    def __init__(self, store: LedgerStore) -> None:
        self._store = store
        self._in_force = InForce(store, KIND, KEY, lambda one: parse_setting(one.body), MakerCheckerSetting())
        self._thresholds = thresholds.thresholds_in_force(store)

    def of_document(self, put: raft_pb2.PutDocument) -> bool:
        if put.kind == KIND:
            return parse_setting(put.body).asks_less_than(self._in_force())
        if put.kind in self._in_force().documents:
            return True
        if put.kind in _MOVE_MONEY:
            return self.of_api_key()
        if put.kind == thresholds.MODE_KIND:  # Watch mode disables every threshold.
            return thresholds.KIND in self._in_force().documents
        if put.kind != thresholds.KIND:
            return False
        before, after = self._thresholds(), thresholds.thresholds_from(put.body)
        ledgers = {ledger for ledger, _, _ in (*before.currencies, *after.currencies)}
        ledgers |= {one.number for one in (*self._store.currencies, CURRENCIES[current_operator().currency])}
        return any(after.one_analyst_max_minor(one) > before.one_analyst_max_minor(one) for one in ledgers)

    def of_api_key(self) -> bool:
        """Return whether changes to API keys need a second approver, which they do if any other action does.

        Keys move a business's money. They have no entry in the setting, because older nodes would refuse to read one.
        """
        return self._in_force() != MakerCheckerSetting()

    def of_new_account(self, new: ledger_pb2.NewAccount) -> bool:
        may_owe = new.overdraft_limit_minor > 0 or not new.flags & _BOUNDED
        return may_owe and OVERDRAFT in self._in_force().accounts

    def of_update(self, update: ledger_pb2.AccountUpdate) -> bool:
        policy = self._in_force().accounts
        if not policy or not 0 < update.account_number <= self._store.accounts_total:
            return False
        row, change = self._store.columns[update.account_number], update.WhichOneof("change")
        cleared = 0
        if change == "set_flags":
            cleared = int(row[Column.FLAGS]) & ~update.set_flags
        elif change == "change_flags":
            cleared = int(row[Column.FLAGS]) & update.change_flags.remove
        elif change == "remove_handle":
            return NUMBER in policy
        if OVERDRAFT in policy and (
            cleared & _BOUNDED or update.set_overdraft_limit_minor > int(row[Column.OVERDRAFT_LIMIT])
        ):
            return True
        # Unlocking counts, because anyone who can reset the three tries repeatedly will find the PIN.
        sets_pin = change in ("set_pin", "reset_pin") and self.of_later_pin(update.account_number)
        return sets_pin or (PIN in policy and bool(cleared & _LOCKED))

    def of_later_pin(self, number: int) -> bool:
        """Return whether setting the PIN of this existing account needs a second approver.

        It does not if the account has never had a PIN or a transfer, because a first PIN then gives access to nothing.
        """
        if PIN not in self._in_force().accounts:
            return False
        row = self._store.columns[number]
        return bool(row[Column.PIN_VERIFIER_0 : Column.PIN_VERIFIER_1 + 1].any() or row[Column.LAST_REFERENCE])

    def of_transfers(self, packed: bytes) -> Marks | None:
        """Return a mask of the transfers that need a second approver, with their chains, or None if none does."""
        policy = self._in_force().transfers
        if not policy:
            return None
        transfers = np.frombuffer(packed, TRANSFER)
        debits = np.minimum(transfers["debit_account"], self._store.accounts_total).astype(np.int64)
        may_owe = self._store.columns[debits, Column.FLAGS] & _BOUNDED == 0
        marked = np.where(may_owe, ISSUE in policy, OTHER in policy) & (transfers["flags"] & _ENDS == 0)
        return whole_chains(marked, transfers["flags"]) if marked.any() else None


class Use(NamedTuple):
    """An amount that a person wants to move under a daily allowance."""

    allowance: str  # one of NAMES
    ledger: int
    amount_minor: int
    use_id: bytes  # a retry has the same ID and is not counted again


def allowances_from(body: bytes, currency: Currency) -> dict[str, int]:
    """Parse an `allowances` document into amounts in minor units. Raise ValueError if it is invalid."""
    found = {}
    for name, amount in parse_toml(body).items():
        if name not in NAMES:
            raise ValueError(f"{name[:40]}: unknown allowance; must be one of {', '.join(NAMES)}")
        try:
            found[name] = currency.minor(amount)
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from error
        if found[name] < 0:
            raise ValueError(f"{name}: must be 0 or more")
    return found


def check_allowances_document(key: str, body: bytes) -> str:
    if key not in CURRENCIES:
        raise ValueError(f"key: must be a currency such as KES, not {key[:40]!r}")
    allowances_from(body, CURRENCIES[key])
    return key


class Allowances:
    """Checks and records each console user's use of the daily allowances.

    The limit is a daily total, so splitting a large amount into small ones gains nothing. The document `allowances` has
    a currency as its key:

        float = 50000      e-money that is issued or redeemed
        reversal = "500"   reversals that their maker approves
        bulk = 0           batches that their maker approves
    """

    def __init__(self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int]) -> None:
        self._store, self._admission, self._time_ns = store, admission, time_ns

    async def take(self, person: str, role: str, use: Use, *, dry_run: bool = False) -> bool:
        """Return whether the person's allowance covers the use, and record the use unless `dry_run` is set."""
        currency = BY_NUMBER[use.ledger]
        document = self._store.document(ALLOWANCES_KIND, currency.letters)
        if role not in STAFF or document is None:
            return False
        transaction = Transaction(self._store, self._time_ns(), person)
        day = currency.clock.date_of(transaction.now_ns)
        key = f"{day}/{currency.letters}/{use.allowance}/{_short(person_key(person).encode())}"
        lines = transaction.read_or_empty(_ALLOWANCE_USES, key).splitlines()
        line = f"{_short(use.use_id)} {use.amount_minor}"
        if line in lines:
            return True
        left_minor = allowances_from(document.body, currency).get(use.allowance, 0)
        left_minor -= sum(int(one.split()[1]) for one in lines)
        if use.amount_minor > left_minor or len(lines) >= ALLOWANCE_USES_MAX:
            return False
        transaction.put(_ALLOWANCE_USES, key, "\n".join([*lines, line]))
        if not dry_run and not await transaction.commit(self._admission):
            raise NotAppliedError("another request of yours is in progress; nothing was applied, so try again")
        return True


def _short(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=12).hexdigest()
