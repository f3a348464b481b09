"""How much one of the console's people may move in a day without a second person. It is a sum and not a size, so that
many small steps lead no further than one large one. The document `allowances` has a currency as its key:

    float = 50000      e-money issued or taken back
    reversal = "500"   reversals that their proposer approves
    bulk = 0           batches that their submitter approves
"""

from __future__ import annotations

import hashlib
import tomllib
from collections.abc import Callable

from kibubu_client.currencies import BY_NUMBER, CURRENCIES, Currency
from node.ledger.statuses import CommandStatus
from node.service.limits import ALLOWANCE_USES_MAX
from node.service.records.puts import Puts
from node.service.rpc.admission import Admission
from node.service.rpc.auth import AuthContext, person_key, person_of, role_of
from node.service.rpc.errors import NotAppliedError
from node.service.rpc.roles import STAFF
from node.storage.books.ledger_store import LedgerStore

KIND, _USES = "allowances", "allowance_uses"
FLOAT, REVERSAL, BULK = NAMES = "float", "reversal", "bulk"


def allowances_from(body: bytes, currency: Currency) -> dict[str, int]:
    """In minor units. Raises ValueError with field and rule."""
    try:
        table = tomllib.loads(body.decode())
    except (UnicodeDecodeError, tomllib.TOMLDecodeError) as error:
        raise ValueError(f"body: must be TOML: {error}") from error
    found = {}
    for name, amount in table.items():
        if name not in NAMES:
            raise ValueError(f"{name[:40]}: unknown; there are {', '.join(NAMES)}")
        try:
            found[name] = currency.minor(amount)
        except ValueError as error:
            raise ValueError(f"{name}: {error}") from error
        if found[name] < 0:
            raise ValueError(f"{name}: must be 0 or more")
    return found


def check_document(key: str, body: bytes) -> str:
    if key not in CURRENCIES:
        raise ValueError(f"key: must be a currency, as KES, is {key[:40]!r}")
    allowances_from(body, CURRENCIES[key])
    return key


class Allowances:
    def __init__(self, store: LedgerStore, admission: Admission, time_ns: Callable[[], int]) -> None:
        self._store, self._admission, self._time_ns = store, admission, time_ns

    async def take(self, shown: AuthContext, name: str, ledger: int, amount_minor: int, use_id: bytes) -> bool:
        """Whether the caller may do it alone. It is written down before it is done, and counts once for its id."""
        currency = BY_NUMBER[ledger]
        document = self._store.document(KIND, currency.letters)
        if role_of(shown) not in STAFF or document is None:
            return False
        person, now_ns = person_of(shown), self._time_ns()
        key = f"{currency.clock.date_of(now_ns)}/{currency.letters}/{name}/{_short(person_key(person).encode())}"
        before = self._store.document(_USES, key)
        uses = before.body.decode().splitlines() if before is not None else []
        use = f"{_short(use_id)} {amount_minor}"
        if use in uses:
            return True
        sum_minor = amount_minor + sum(int(one.split()[1]) for one in uses)
        if sum_minor > allowances_from(document.body, currency).get(name, 0) or len(uses) >= ALLOWANCE_USES_MAX:
            return False
        puts = Puts(person, now_ns)
        puts.add(_USES, key, "\n".join([*uses, use]).encode(), before.version if before is not None else 0)
        (outcome,) = (await self._admission.submit(commands=puts.commands)).commands
        if outcome.status != CommandStatus.OK:
            raise NotAppliedError("the same person does something else at this moment; nothing was applied")
        return True


def _short(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=12).hexdigest()
