"""Who, price and clearance: which of the requests of a round are everyday payments that break no rule."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
from kibubu.payments.v1 import payments_pb2

from kibubu_client.phones import normalised
from node.ledger.columns import AccountKind, Column
from node.ledger.records import REFERENCE_BYTES_MAX
from node.ledger.tiers import NS
from node.payments import by_column as c
from node.payments.pin import PIN_DIGITS
from node.payments.pin_columns import are_right
from node.payments.plan import content_hash
from node.service.limits import REPEAT_WINDOW_S
from node.service.payments.calls import Asked, Seat
from node.service.payments.fast_path.cleared import Cleared
from node.service.payments.fast_path.tables import Bands, Table, Tables
from node.service.payments.members import Row
from node.service.payments.parties import PaymentParties
from node.service.payments.plain_orders import reference_is_well_formed
from node.service.payments.stages.price import BEARER_IS_CHOSEN
from node.service.payments.view import LedgerView

_ID_BYTES = 16
_LOW = (1 << 64) - 1


def find_parties(
    parties: PaymentParties, tables: Tables, payment: payments_pb2.Payment
) -> tuple[Table, str, str, int, int] | None:
    """Return an everyday payment's table, the numbers of its payer and payee, and their accounts. Return None if the
    stages must look at the payment."""
    kind, currency, reference = payment.kind, payment.currency, payment.reference
    table = tables[kind, currency, ""]
    if table is None:
        return None
    terms, ledger = table.terms, table.tariff.ledger
    payer = normalised(payment.payer_msisdn, currency)
    payee = normalised(payment.payee, currency) if terms.payee_is_number else payment.payee
    payer_account, payee_account = parties.account(ledger, "msisdn", payer), parties.payee(ledger, terms, payee)
    if not payer_account or not payee_account or payer_account == payee_account:
        return None
    if (reference or terms.reference_needed) and not reference_is_well_formed(terms, reference):
        return None
    if terms.kind in BEARER_IS_CHOSEN:
        table = tables[kind, currency, parties.bearer(payee_account)]
    return None if table is None else (table, payer, payee, payer_account, payee_account)


class Reader:
    """Payments to an account that wants to be asked first, or that presents bills, are left to the stages."""

    def __init__(self, view: LedgerView, may_ask: Callable[[int], bool], needs_notes: Callable[[int], bool]) -> None:
        self._view = view
        self._may_ask, self._needs_notes = may_ask, needs_notes
        self._bands = Bands()

    def read(
        self, asked: Sequence[Asked], seats: Sequence[Seat], *, by_column: bool
    ) -> tuple[dict[int, int], dict[int, Row]]:
        """The reference of each id, 0 = it is new; and what is cleared, by where it stands among `asked`."""
        ids = [int.from_bytes(raw) if len(raw := payment.payment_id) == _ID_BYTES else 0 for _, payment in asked]
        references = dict(zip(ids, self._view.store.payment_references(ids), strict=True))
        if not by_column:
            return references, {}
        tables = self.tables()
        packed, places, names = self._who(asked, [0 if references[one] else one for one in ids], tables)
        if not places:
            return references, {}
        cleared, numbers = self.clear(packed, tables, names, [asked[at][1] for at in places])
        payers, kept = cleared.rows[:, c.PAYER].tolist(), [(number, places[number]) for number in numbers]
        return references, {at: Row(ids[at], payers[n], cleared, n, asked[at][0], seats[at]) for n, at in kept}

    def tables(self) -> Tables:
        return Tables(self._view, self._bands, self._view.time_ns())

    def _who(
        self, asked: Sequence[Asked], new_ids: Sequence[int], tables: Tables
    ) -> tuple[list[bytes], list[int], list[str]]:
        """As kinds/plain.py, in one loop: each call here costs every payment."""
        parties = self._view.parties
        name_of, pack, probed = parties.name_of, c.ROW.pack, self._view.cap_probes.forgiven_ns
        packed, places, names = [], [], []
        for at, ((request, payment), payment_id) in enumerate(zip(asked, new_ids, strict=True)):
            pin = request.pin.encode()
            if not payment_id or len(pin) != PIN_DIGITS or not pin.isdigit() or request.answer:
                continue
            if (found := find_parties(parties, tables, payment)) is None:
                continue
            table, payer, payee, payer_account, payee_account = found
            if payment.quoted_payee_account not in (0, payee_account) or (payer_account, payee_account) in probed:
                continue
            terms, kind, currency, reference = table.terms, payment.kind, payment.currency, payment.reference
            if terms.kind in BEARER_IS_CHOSEN and (payment.save_biller or self._needs_notes(payee_account)):
                continue
            amount_minor, is_top_up = payment.amount_minor, terms.reference_is_payee
            packed.append(
                pack(
                    payment_id & _LOW, payment_id >> 64, payer_account, payee_account, amount_minor,
                    content_hash(kind, payer, payee, amount_minor, currency, reference), table.number,
                    payment.quoted_fee_minor if payment.HasField("quoted_fee_minor") else c.NO_FEE_MAX,
                    payment.refuse_repeat, int.from_bytes(pin),
                    (payee if is_top_up else reference).encode()[:REFERENCE_BYTES_MAX],
                )
            )  # fmt: skip
            places.append(at)
            names.append(payee if is_top_up else name_of(payee_account))
        return packed, places, names

    def clear(
        self, packed: Sequence[bytes], tables: Tables, names: Sequence[str], asked: Sequence[payments_pb2.Payment]
    ) -> tuple[Cleared, list[int]]:
        """All these rows, and which of them break no rule. Those have their prices."""
        rows = np.frombuffer(bytearray(b"".join(packed)), np.int64).reshape(-1, c.ROW_WORDS)
        (words, bands), now_ns = tables.arrays(), tables.now_ns
        cleared = Cleared(rows, words, tables.in_order, names, asked)
        view, since_ns = self._view, now_ns - REPEAT_WINDOW_S * NS
        numbers = rows[:, c.PAYER : c.PAYEE + 1].T.flatten()
        accounts, verdicts = view.store.columns[numbers], np.empty(len(rows), np.uint8)
        c.clear(rows, words, bands, accounts, view.store.tiers.rows_at(now_ns), now_ns, since_ns, verdicts)
        if not cleared.is_of_batch:
            verdicts *= are_right(view.key_ring.all, numbers[: len(rows)], rows[:, c.PIN].copy(), accounts)
        for at in np.flatnonzero(verdicts == c.CLEARED_UNLESS_REPEATED).tolist():
            payer, payee, amount_minor = rows[at, c.PAYER : c.AMOUNT + 1].tolist()
            verdicts[at] = view.repeats.is_surely_first(payer, payee, amount_minor, since_ns)
        for at in np.flatnonzero(accounts[len(rows) :, Column.KIND] != AccountKind.CUSTOMER).tolist():
            verdicts[at] = verdicts[at] and not self._may_ask(rows.item(at, c.PAYEE))
        return cleared, np.flatnonzero(verdicts).tolist()
