"""Prevents customers from registering under the name of the operator or of a business.

Account names appear in the operator's own SMS messages, so such a name would make a fraudster look official.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Container, Iterable
from itertools import combinations

from kibubu_client.operator import current_operator
from node.ledger.columns import Column
from node.ledger.tiers import NS
from node.payments.kinds import BUSINESS_KEYS
from node.service.accounts.identity import skeleton
from node.storage.books.ledger_store import LedgerStore

RELOAD_S = 3_600  # a business that was renamed is found within this time
# Up to this many new accounts are read one by one; beyond that, reloading all businesses is cheaper.
NEW_ACCOUNTS_MAX = 10_000
SHOWN_CHARACTERS_MAX = 24  # screens and SMS cut longer names
_LEGAL_FORMS = frozenset({"ltd", "limited", "plc", "inc", "co", "sa", "sarl", "lda"})
_SHORT_BRAND_LETTERS_MAX = 5


def is_reserved(name: str, reserved_names: Iterable[str]) -> bool:
    """Return whether a name contains a reserved name or the brand.

    A short brand counts only as whole words, because "MoMo" must not keep Momodou from registering.
    """
    brand, words = skeleton(current_operator().brand), [*filter(None, map(skeleton, re.split(r"[\s.'-]", name)))]
    runs = ("".join(words[first:end]) for first, end in combinations(range(len(words) + 1), 2))
    has_brand = brand in (runs if len(brand) <= _SHORT_BRAND_LETTERS_MAX else skeleton(name))
    return has_brand or any(skeleton(reserved) in skeleton(name) for reserved in reserved_names)


def contains_business(name: str, businesses: Container[str]) -> bool:
    """Return whether a run of two or more words in the name matches a business.

    Single words are often personal names.
    """
    words = name.replace("-", " ").split()
    runs = (words[start:end] for start, end in combinations(range(len(words) + 1), 2) if end - start > 1)
    return any(skeleton("".join(run)) in businesses for run in runs)


def marked(name: str, mark: str) -> str:
    """Append the mark to the name, shortening the name so that screens and SMS messages do not cut the mark off."""
    if not mark:
        return name
    room, words = SHOWN_CHARACTERS_MAX - len(mark) - 1, name.split()
    while len(words) > 2 and len(" ".join(words)) > room:
        words.pop(-2)
    return f"{' '.join(words)[:room].rstrip()} {mark}"


class BusinessNames:
    """A cache of the names of all tills, paybills and agents, in the comparison form that `skeleton` returns."""

    def __init__(self, store: LedgerStore, time_ns: Callable[[], int]) -> None:
        self._store, self._time_ns = store, time_ns
        self._names: dict[int, set[str]] = {}  # by ledger
        self._accounts_read = self._reload_ns = 0
        self._reading = threading.Lock()

    def current(self, ledger: int) -> Container[str]:
        """Return the business names of one ledger.

        Call this in a thread, because it may read every business's profile.
        """
        with self._reading:
            total = self._store.accounts_total
            if self._time_ns() >= self._reload_ns or total - self._accounts_read > NEW_ACCOUNTS_MAX:
                handles = ((one.number, key) for one in self._store.currencies for key in BUSINESS_KEYS)
                accounts = (account for one in handles for account in self._store.accounts_with_handle(*one))
                self._names, self._reload_ns = self._added({}, accounts), self._time_ns() + RELOAD_S * NS
            else:
                self._added(self._names, range(self._accounts_read + 1, total + 1))
            self._accounts_read = total
            return self._names.get(ledger, frozenset())

    def _added(self, names: dict[int, set[str]], accounts: Iterable[int]) -> dict[int, set[str]]:
        for account in accounts:
            profile = self._store.profile(account)
            if profile is not None and any(key in BUSINESS_KEYS for key, _ in profile.handles):
                words = (word for word in profile.name.split() if word.casefold().strip(".") not in _LEGAL_FORMS)
                ledger = int(self._store.applied_row(account)[Column.LEDGER])
                names.setdefault(ledger, set()).add(skeleton("".join(words)))
        return names
