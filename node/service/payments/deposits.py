"""What an agent earns for a deposit. In pieces it must not earn more than in one: else an agent and a customer would
live on splitting, for the money costs its fee once, when it leaves again. So what the same agent deposits to the same
account within a local day is paid as one deposit."""

from __future__ import annotations

from datetime import timedelta

from node.ledger.records import TransferFlag, reference_of
from node.ledger.statuses import TransferCode
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import LAST_IN
from node.payments.tariffs import Fee, Tariff
from node.service.payments.order import Order
from node.storage.books.ledger_store import LedgerStore

PAGE, WALK_MAX = 5, 50  # transfers of the account that are looked at: each takes the leader a tenth of a millisecond
_NOT_MOVED = int(TransferFlag.PENDING | TransferFlag.VOID)


def paid_as_one(store: LedgerStore, order: Order, fee: Fee, tariff: Tariff, now_ns: int) -> Fee:
    """The fee with the commission that is left for this piece."""
    before_minor = _since(store, order.payer_account, order.payee_account, _midnight_ns(now_ns, tariff.utc_offset))
    if not before_minor:
        return fee
    earned_minor = tariff.commission_minor(order.terms.kind, before_minor)
    whole_minor = tariff.commission_minor(order.terms.kind, before_minor + order.amount_minor)
    return fee._replace(commission_minor=max(whole_minor - earned_minor, 0))


def _since(store: LedgerStore, agent: int, payee: int, since_ns: int) -> int:
    """What went from one to the other, less what was given back."""
    if int(store.columns[payee, LAST_IN]) < since_ns:
        return 0
    sum_minor = before = walked = 0
    while walked < WALK_MAX:
        page = store.statement(payee, before, PAGE)
        for stored in page:
            if stored.timestamp_ns < since_ns:
                return sum_minor
            record = stored.record
            way = (int(record["debit_account"]), int(record["credit_account"]), int(record["code"]))
            if int(record["flags"]) & _NOT_MOVED:
                continue
            if way == (agent, payee, TransferCode.PRINCIPAL):
                sum_minor += int(record["amount_minor"])
            elif way == (payee, agent, TransferCode.REVERSAL):
                sum_minor -= int(record["amount_minor"])
        if len(page) < PAGE:
            break
        walked += len(page)
        before = reference_of(page[-1].position, page[-1].offset)
    return sum_minor


def _midnight_ns(now_ns: int, utc_offset: timedelta) -> int:
    offset_s = int(utc_offset.total_seconds())
    return ((now_ns // NS + offset_s) // DAY_S * DAY_S - offset_s) * NS
