"""Daily allowances: how much money one console user may move without a second approver.

The limit is a daily total, so splitting a large amount into small ones gains nothing. The document `allowances` has a
currency as its key:

    float = 50000      e-money that is issued or redeemed
    reversal = "500"   reversals that their maker approves
    bulk = 0           batches that their maker approves
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import NamedTuple

from kibubu_client.currencies import BY_NUMBER, CURRENCIES, Currency
from node.payments.document_rules import parse_toml
from node.service.limits import ALLOWANCE_USES_MAX
from node.service.records.codecs import TEXT, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.service.rpc.auth import person_key
from node.service.rpc.errors import NotAppliedError
from node.service.rpc.roles import STAFF
from node.storage.books.ledger_store import LedgerStore

KIND = "allowances"
USES = RecordType("allowance_uses", TEXT_KEY, TEXT)  # one line for each use, by day, currency, allowance and person
FLOAT, REVERSAL, BULK = NAMES = "float", "reversal", "bulk"


class Use(NamedTuple):
    """An amount that a person wants to move under a daily allowance."""

    allowance: str  # one of NAMES
    ledger: int
    amount_minor: int
    use_id: bytes  # a retry has the same ID and is not counted again


def allowances_from(body: bytes, currency: Currency) -> dict[str, int]:
    """Parse an `allowances` document into amounts in minor units. Raise ValueError if it is invalid."""
    table = parse_toml(body)
    found = {}
    for name, amount in table.items():
        if name not in NAMES:
            raise ValueError(f"{name[:40]}: unknown allowance; must be one of {', '.join(NAMES)}")
        try:
            found[name] = currency.minor(amount)
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from error
        if found[name] < 0:
            raise ValueError(f"{name}: must be 0 or more")
    return found


def check_document(key: str, body: bytes) -> str:
    if key not in CURRENCIES:
        raise ValueError(f"key: must be a currency such as KES, not {key[:40]!r}")
    allowances_from(body, CURRENCIES[key])
    return key


class Allowances:
    """Checks and records each console user's use of the daily allowances."""

    def __init__(self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int]) -> None:
        self._store, self._admission, self._time_ns = store, admission, time_ns

    async def take(self, person: str, role: str, use: Use, *, dry_run: bool = False) -> bool:
        """Return whether the person's allowance covers the use, and record the use unless `dry_run` is set."""
        currency = BY_NUMBER[use.ledger]
        document = self._store.document(KIND, currency.letters)
        if role not in STAFF or document is None:
            return False
        transaction = Transaction(self._store, self._time_ns(), person)
        day = currency.clock.date_of(transaction.now_ns)
        key = f"{day}/{currency.letters}/{use.allowance}/{_short(person_key(person).encode())}"
        lines, line = (transaction.read(USES, key) or "").splitlines(), f"{_short(use.use_id)} {use.amount_minor}"
        if line in lines:
            return True
        total_minor = use.amount_minor + sum(int(one.split()[1]) for one in lines)
        if (
            total_minor > allowances_from(document.body, currency).get(use.allowance, 0)
            or len(lines) >= ALLOWANCE_USES_MAX
        ):
            return False
        transaction.put(USES, key, "\n".join([*lines, line]))
        if not dry_run and not await transaction.commit(self._admission):
            raise NotAppliedError("another request of yours is in progress; nothing was applied, so try again")
        return True


def _short(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=12).hexdigest()
