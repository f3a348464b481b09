"""Intake, pricing and validation on the fast path: selects the everyday payments that break no rule."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np
from kibubu.payments.v1 import payments_pb2
from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger.columns import AccountKind, Column
from node.ledger.records import REFERENCE_BYTES_MAX
from node.payments import fast_path as c
from node.payments.kinds import MERCHANT_KEYS
from node.payments.pin import PIN_DIGITS
from node.payments.pin_kernels import are_right
from node.payments.plan import content_hash
from node.service.payments.extensions import ORDER_MAKERS, StoredOrders
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.fast_path.tables import FeeBands, KindTable, KindTables
from node.service.payments.order import Incoming, Order
from node.service.payments.parties import PaymentParties
from node.service.payments.plain_orders import reference_is_well_formed
from node.service.payments.stages.pricing import BEARER_IS_CHOSEN
from node.service.payments.view import LedgerView

_ID_BYTES = 16
_LOW = (1 << 64) - 1
_Parties = tuple[KindTable, str, str, int, int]


def find_parties(parties: PaymentParties, tables: KindTables, payment: payments_pb2.Payment) -> _Parties | None:
    """Return a payment's table, its payer's and payee's numbers, and their accounts, or None for the staged path."""
    kind, currency, reference = payment.kind, payment.currency, payment.reference
    table = tables[kind, currency, ""]
    if table is None:
        return None
    terms, ledger = table.terms, table.tariff.ledger
    payer, payer_account = parties.caller(ledger, terms.payer_keys, payment, 0)
    payee = normalised(payment.payee, currency) if terms.payee_is_number else payment.payee
    if table.find_payee is None:
        payee_account = parties.payee(ledger, terms, payee)
    else:
        payee_account = table.find_payee(payment, payer_account, payee)
    if not payer_account or not payee_account or payer_account == payee_account:
        return None
    if (reference or terms.reference_needed) and not reference_is_well_formed(terms, reference):
        return None
    if terms.kind in BEARER_IS_CHOSEN:
        table = tables[kind, currency, parties.bearer(payee_account)]
    return None if table is None else (table, payer, payee, payer_account, payee_account)


@dataclass(eq=False)
class FastValidator:
    """Builds a FastBatch from requests or bulk rows.

    Payments go to the staged path if the payee may want to approve them (`may_ask`), or if a product must log a record
    with them (`needs_notes`). So do the unscored payments of accounts on the fraud lists (`blocked`).
    """

    view: LedgerView
    may_ask: Callable[[int], bool]
    needs_notes: Callable[[int], bool]
    blocked: Callable[[int], set[int]]
    _bands: FeeBands = field(default_factory=FeeBands, init=False)

    def read(
        self, requests: Sequence[Incoming], *, only_ids: bool
    ) -> tuple[list[int], dict[int, int], FastBatch | None, dict[int, int]]:
        """Look up the requests' IDs and validate the new everyday payments among them.

        Returns the IDs, the log reference of each ID (0 if it is new), the batch, and the batch's row for the index of
        each request that passed.
        """
        ids = [int.from_bytes(raw) if len(raw := payment.payment_id) == _ID_BYTES else 0 for _, payment in requests]
        used = dict(zip(ids, self.view.store.payment_references(ids), strict=True))
        if only_ids:
            return ids, used, None, {}
        tables = self.tables()
        packed, indexes, names, orders = self._pack(requests, [0 if used[one] else one for one in ids], tables)
        if not packed:
            return ids, used, None, {}
        batch, passed = self.validate(packed, tables, names, [requests[at][1] for at in indexes])
        return ids, used, replace(batch, orders=orders), {indexes[row]: row for row in passed}

    def tables(self) -> KindTables:
        return KindTables(self.view, self._bands)

    def _pack(
        self, requests: Sequence[Incoming], new_ids: Sequence[int], tables: KindTables
    ) -> tuple[list[bytes], list[int], list[str], dict[int, Order]]:
        """Do the work of stages/intake.py and plain_orders.py.

        Similar look-ups run together, which keeps their code in the processor's caches.
        """
        parties = self.view.parties
        pack, probed = c.ROW.pack, self.view.cap_probes.forgiven_ns
        packed, indexes, payees, orders = list[bytes](), [], [], {}
        all_found = self._find_all(requests, new_ids, tables)
        for at, ((request, payment), payment_id) in enumerate(zip(requests, new_ids, strict=True)):
            found, pin = all_found.get(at), request.pin.encode()
            if found is None or len(pin) != PIN_DIGITS or not pin.isdigit() or request.answer:
                continue
            if isinstance(found, Order):
                if (table := tables.of_order(found, payment.currency)) is None:
                    continue
                payer_account, payee_account, named = found.payer_account, found.payee_account, (found.payee_name, 0)
                amount_minor, hashed, stored_reference = found.amount_minor, found.content_hash, found.reference
            else:
                table, payer, payee, payer_account, payee_account = found
                amount_minor, reference = payment.amount_minor, payment.reference
                is_top_up = table.terms.reference_is_payee
                hashed = content_hash(payment.kind, payer, payee, amount_minor, payment.currency, reference)
                stored_reference = (payee if is_top_up else reference).encode()[:REFERENCE_BYTES_MAX]
                named = payee, 0 if is_top_up else payee_account
            if payment.quoted_payee_account not in (0, payee_account) or (payer_account, payee_account) in probed:
                continue
            terms = table.terms
            if terms.payee_key in MERCHANT_KEYS and (payment.save_biller or self.needs_notes(payee_account)):
                continue
            if terms.payer_kinds and self.view.repeats.rule_s(payer_account, parties.kind_of(payer_account)):
                continue  # The payer is a business with its own rule for duplicates.
            if isinstance(found, Order):
                orders[len(packed)] = found
            packed.append(
                pack(
                    payment_id & _LOW, payment_id >> 64, payer_account, payee_account, amount_minor, hashed,
                    table.number, payment.quoted_fee_minor if payment.HasField("quoted_fee_minor") else c.NO_FEE_MAX,
                    payment.refuse_repeat, int.from_bytes(pin), stored_reference,
                )
            )  # fmt: skip
            indexes.append(at)
            payees.append(named)
        return packed, indexes, [parties.name_of(account) if account else name for name, account in payees], orders

    def _find_all(
        self, requests: Sequence[Incoming], new_ids: Sequence[int], tables: KindTables
    ) -> dict[int, Order | _Parties | None]:
        """Return each new payment's stored order, or else the result of `find_parties`, by its index."""
        view, found = self.view, dict[int, Order | _Parties | None]()
        by_kind: dict[int, list[int]] = {}
        for at, (_, payment) in enumerate(requests):
            if new_ids[at]:
                by_kind.setdefault(payment.kind, []).append(at)
        for kind, indexes in by_kind.items():
            if isinstance(maker := view.order_makers.get(kind) or ORDER_MAKERS.get(kind), StoredOrders):
                orders = maker.open_orders(view, [requests[at][1] for at in indexes])
                found |= {indexes[number]: order for number, order in orders.items()}
            else:
                found |= {at: find_parties(view.parties, tables, requests[at][1]) for at in indexes}
        return found

    def validate(
        self,
        packed: Sequence[bytes],
        tables: KindTables,
        names: Sequence[str],
        requests: Sequence[payments_pb2.Payment],
    ) -> tuple[FastBatch, list[int]]:
        """Return a batch of all the packed rows, and the indexes of the rows that are priced and break no rule."""
        rows = np.frombuffer(bytearray(b"".join(packed)), np.int64).reshape(-1, c.ROW_WORDS)
        numbers = rows[:, c.PAYER : c.PAYEE + 1].T.flatten()
        accounts = self.view.store.columns[numbers]
        passes, fundings = tables.validate(rows, words := tables.words(), accounts, requests)
        batch = FastBatch(rows, words, tables.in_order, names, requests, fundings)
        if batch.has_unscored and (blocked := self.blocked(tables.now_ns)):
            is_clear = [blocked.isdisjoint(pair) for pair in rows[:, c.PAYER : c.PAYEE + 1].tolist()]
            passes *= batch.is_scored | is_clear
        if not batch.is_bulk:
            passes *= are_right(self.view.key_ring.all, numbers[: len(rows)], rows[:, c.PIN].copy(), accounts)
        for row in np.flatnonzero(accounts[len(rows) :, Column.KIND] != AccountKind.CUSTOMER).tolist():
            passes[row] = passes[row] and not self.may_ask(rows.item(row, c.PAYEE))
        return batch, np.flatnonzero(passes).tolist()
