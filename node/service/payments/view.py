"""Read-only access to what payments are decided by: the applied ledger, the tariffs, the PIN key and the clock."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar, cast

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentStatus
from node.payments.tariffs import Tariffs
from node.service import sources
from node.service.accounts.customer_settings import KIND, NOTHING_OFFERED, settings_from
from node.service.payments.history import PaymentHistory
from node.service.payments.order import Order, Request
from node.service.payments.parties import PaymentParties
from node.service.payments.probe_limits import CapProbes, NameLookups
from node.service.payments.repeats import Repeats
from node.service.records.in_force import InForce
from node.service.settings.key_ring import KeyRing, KeySource
from node.service.settings.protection import ProtectionInForce
from node.storage.books.ledger_store import LedgerStore

T = TypeVar("T")


class LedgerView:
    """If `airtime_waits` is set, an airtime purchase is reserved until its provider answers."""

    def __init__(
        self, store: LedgerStore, tariffs: Tariffs, pin_key: KeySource | bytes,
        time_ns: Callable[[], int] = sources.time_ns, *, airtime_waits: bool = False,
        voucher_needs_number: bool = False,
    ) -> None:  # fmt: skip
        self.store = store
        self.tariffs = tariffs
        self.key_ring = KeyRing(store, pin_key)
        self.time_ns = time_ns
        self.airtime_waits = airtime_waits
        # These replace the entries of extensions.ORDER_MAKERS, where the node's configuration asks for it.
        self.order_makers: dict[int, Callable[[LedgerView, Request], Order | PaymentStatus]] = {}
        self.voucher_needs_number = voucher_needs_number  # An agent must enter the recipient's phone number.
        self.parties = PaymentParties(store, tariffs)
        self.history = PaymentHistory(store)
        self.name_lookups = NameLookups(store, tariffs, self.parties, time_ns)
        self.protection = ProtectionInForce(store)
        self.cap_probes = CapProbes()
        self.repeats = Repeats(store, self.history)
        self.customer_settings = {
            letters: InForce(store, KIND, letters, lambda one: settings_from(one.body), NOTHING_OFFERED)
            for letters in CURRENCIES
        }
        self._caches: dict[object, object] = {}

    def cached(self, build: Callable[[LedgerStore], T]) -> T:
        """Return this view's one instance of a product's cache, for code that has only the view."""
        if build not in self._caches:
            self._caches[build] = build(self.store)
        return cast("T", self._caches[build])

    @property
    def pin_key(self) -> bytes:
        """The key for new verifiers and signatures. Use `key_ring` to check existing ones."""
        return self.key_ring.current


def moment_ns(view: LedgerView) -> int:
    """Return a time that is not before any applied entry, and is before every future entry."""
    return max(view.time_ns() - 1, view.store.last_timestamp_ns)
