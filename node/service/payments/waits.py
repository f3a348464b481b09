"""Makes unusual money wait, so that a victim has time to get it back.

A payment's first leg stores the wait in its `reference`, so the wait needs no record.

A recipient with an account here is paid as usual. The chain that posts the payment ends with one more transfer, which
reserves the amount in the recipient's account until its time-out. That transfer is no leg of the payment, and is never
posted. A voucher or a payment through a partner is reserved anyway, and its product leaves it so until `due_ns`.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.ledger.columns import AccountKind, Column
from node.ledger.layout import P_AMOUNT, P_EXPIRES_NS, P_REF
from node.ledger.records import TRANSFER, Records, TransferFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus, TransferCode
from node.ledger.tiers import DAY_S, NS
from node.payments.kinds import Agent
from node.payments.limits import available_minor
from node.payments.plan import Leg, derived_id, pack_chain
from node.service.accounts.status import is_closed
from node.service.accounts.suspense import find_system_account, suspense_account
from node.service.payments.history import PaymentHistory, id_of, payment_id_of
from node.service.payments.order import Freed, Order
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView
from node.service.records.codecs import ID_KEY, TEXT
from node.service.records.record_type import RecordType, always
from node.service.rpc.admission import Admission
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import LedgerStore, StoredPayment, StoredTransfer

ACCOUNT, CODE = "waits", TransferCode.PROTECTION_WAIT
MARK = int.from_bytes(b"wait")  # the high half of the first leg's `reference`; the low half is the wait in seconds
FREED_MAX = 32  # waits that one recovery ends
RELEASE = RecordType("wait-release", ID_KEY, TEXT, is_finished=always)  # by stored ID: why staff ended the wait early
_RECIPIENTS = (AccountKind.CUSTOMER, AccountKind.TILL, AccountKind.PAYBILL)
_WITH_PAYER = (PaymentStatus.PROVIDER_HAS_NOT_ANSWERED, PaymentStatus.VOUCHER_WAITS)


class Wait(NamedTuple):
    """Money that waits in its recipient's account."""

    transfer_id: int
    payment_id: int
    amount_minor: int
    until_ns: int
    account: int
    suspense: int
    ledger: int

    def void(self, transfer_id: int, taken_minor: int = 0) -> bytes:
        leg = Leg(
            0, 0, 0, CODE, 0, ends=self.transfer_id, end=TransferFlag.VOID, transfer_id=transfer_id,
            reference=taken_minor,
        )  # fmt: skip
        return pack_chain(self.payment_id, [leg])

    def again(self, transfer_id: int, amount_minor: int, now_ns: int) -> bytes:
        """Return the transfer that reserves an amount for the rest of this wait, unless nothing is left of either."""
        left_s = -((now_ns - self.until_ns) // NS)
        leg = Leg(self.account, self.suspense, amount_minor, CODE, self.ledger, left_s, transfer_id=transfer_id)
        return pack_chain(self.payment_id, [leg]) if amount_minor and left_s > 0 else b""


def can_wait(order: Order) -> bool:
    """Cash and airtime cannot wait, because the customer expects them on the spot."""
    is_money = order.terms.code in (TransferCode.PRINCIPAL, TransferCode.VOUCHER)
    return is_money and order.terms.agent is Agent.NEITHER and not order.posting.legs


async def mark(store: LedgerStore, admission: Admission, payment: StagedPayment) -> None:
    """Write the wait that a rule has set into the payment's legs. Raises a ServiceError."""
    if not payment.transfers or not can_wait(payment.order):
        payment.wait_s = 0
        return
    if payment.status is PaymentStatus.VOUCHER_WAITS:  # It must not expire before it can be redeemed.
        payment.wait_s = min(payment.wait_s, payment.order.posting.waits_s - DAY_S)
    legs = np.frombuffer(bytearray(payment.transfers), TRANSFER)
    legs["reference"][0] = MARK << 32 | payment.wait_s
    payment.transfers = legs.tobytes()
    if payment.status not in _WITH_PAYER:
        await suspense_account(store, admission, int(_arrival(legs)["ledger"]), ACCOUNT, "Waiting money")


def check_closing(store: LedgerStore, account: int) -> None:
    if account == find_system_account(store, store.columns.item(account, Column.LEDGER), ACCOUNT):
        raise InvalidRequestError(f"account_number: account {account} cannot be closed, because waits need it")


def wait_s_of(legs: Records) -> int:
    word: int = legs["reference"].item(0) if len(legs) else 0
    return word & 0xFFFF_FFFF if word >> 32 == MARK else 0


def with_reservation(store: LedgerStore, chain: bytes, legs: Records, attempt: int = 0) -> bytes:
    """Return the chain that posts a payment's `legs`, extended by the recipient's wait if the payment has one."""
    if not (wait_s := wait_s_of(legs)):
        return chain
    account, minor, ledger = (int(_arrival(legs)[name]) for name in ("credit_account", "amount_minor", "ledger"))
    suspense, row = find_system_account(store, ledger, ACCOUNT), store.applied_row(account).tolist()
    minor += min(available_minor(row), 0)  # The ledger would refuse to reserve what only fills an overdrawn account.
    if minor <= 0 or row[Column.KIND] not in _RECIPIENTS or not suspense or is_closed(store, suspense):
        return chain
    payment_id = int(legs["group_id_hi"][0]) << 64 | int(legs["group_id_lo"][0])
    leg = Leg(account, suspense, minor, CODE, ledger, wait_s, transfer_id=derived_id(payment_id, "wait", attempt))
    return _linked(chain) + pack_chain(payment_id, [leg])


def waits_with_payer(stored: StoredPayment) -> bool:
    """Return whether this voucher or payment through a partner was made with a wait, whatever happened since."""
    is_reserved = int(stored.record["status"]) in _WITH_PAYER
    return is_reserved and wait_s_of(stored.transfers) > 0 and not int(stored.legs["status"][0])


def due_ns(store: LedgerStore, stored: StoredPayment) -> int:
    """Return when the money of a payment that waits with its payer may leave, or 0 for any other payment."""
    if not waits_with_payer(stored):
        return 0
    return unless_released(store, id_of(stored), stored.timestamp_ns + wait_s_of(stored.transfers) * NS)


def unless_released(store: LedgerStore, payment_id: int, until_ns: int) -> int:
    release = RELEASE.newest(store, payment_id)
    return until_ns if release is None else min(release.timestamp_ns, until_ns)


def of_account(store: LedgerStore, account: int) -> list[Wait]:
    """Return the money that waits in an account, oldest first."""
    found = map(store.transfer_at, store.waiting_references((CODE,), debit_account=account, timed=True))
    return [_wait(one) for one in found if is_of_wait(store, one)]


def of_payment(store: LedgerStore, stored: StoredPayment) -> list[Wait]:
    if not wait_s_of(stored.transfers):
        return []
    account = PaymentHistory(store).received(stored).account
    return [one for one in of_account(store, account) if one.payment_id == id_of(stored)]


def ends_ns(store: LedgerStore, stored: StoredPayment, now_ns: int) -> int:
    """Return until when the payment's money waits, with its payer or its recipient, or 0 if it does not wait now."""
    if now_ns < (until_ns := due_ns(store, stored)):
        return until_ns if PaymentHistory(store).end(stored) == layout.ACTIVE else 0
    return max((one.until_ns for one in of_payment(store, stored)), default=0)


def is_of_wait(store: LedgerStore, transfer: StoredTransfer) -> bool:
    """Before the rules version that introduced waits, any client could use their code."""
    return int(transfer.record["code"]) == CODE and store.rules_at(transfer.position) >= ATOMIC_GROUPS


def add_waiting(store: LedgerStore, account: int, waiting: payments_pb2.WaitingMoney) -> None:
    """Add up the account's waits without reading each, because a reported till can have thousands."""
    rows = store.waiting_rows((CODE,), debit_account=account, timed=True)
    while len(rows) and not is_of_wait(store, store.transfer_at(oldest := int(rows[:, P_REF].min()))):
        rows = rows[rows[:, P_REF] > oldest]
    if len(rows):
        waiting.amount_minor += int(rows[:, P_AMOUNT].sum())
        waiting.until_time_ns = max(waiting.until_time_ns, int(rows[:, P_EXPIRES_NS].max()))


def freeing(
    view: LedgerView, chain_id: int, account: int, amount_minor: int, payment_id: int = 0, *, only_own: bool = False
) -> Freed:
    """Free up to this much waiting money for the chain that follows. The money of the given payment goes first."""
    found = [one for one in of_account(view.store, account) if one.payment_id == payment_id or not only_own]
    packed, freed_minor = b"", 0
    for number, one in enumerate(sorted(found, key=lambda one: one.payment_id != payment_id)[:FREED_MAX]):
        if (minor := min(one.amount_minor, amount_minor - freed_minor)) > 0:
            packed += one.void(derived_id(chain_id, "wait-freed", number), minor)
            packed += one.again(derived_id(chain_id, "wait-rest", number), one.amount_minor - minor, view.time_ns())
            freed_minor += minor
    return Freed(_linked(packed), freed_minor)


def with_waits_resumed(store: LedgerStore, chain_id: int, voids: bytes, now_ns: int) -> bytes:
    """Extend the voids of a rejected recovery, so that the money which `freeing` gave it waits again."""
    for number in range(FREED_MAX):
        freed = store.lookup_transfer(derived_id(chain_id, "wait-freed", number))
        if freed is None or int(freed.outcome["status"]) or not is_of_wait(store, freed):
            break
        wait = _wait(store.transfer_at(int(freed.outcome["original"])))
        transfer_id, from_ns = derived_id(chain_id, "wait-resumed", number), now_ns
        if (first := store.lookup_transfer(transfer_id)) is not None and is_of_wait(store, first):
            from_ns = wait.until_ns - int(first.record["timeout_s"]) * NS  # A retry must repeat the same chain.
        elif RELEASE.version(store, wait.payment_id):
            continue
        if again := wait.again(transfer_id, int(freed.record["reference"]), from_ns):
            voids = _linked(voids) + again
    return voids


def _wait(transfer: StoredTransfer) -> Wait:
    record = transfer.record
    return Wait(
        int(record["id_hi"]) << 64 | int(record["id_lo"]), payment_id_of(transfer), int(record["amount_minor"]),
        transfer.timestamp_ns + int(record["timeout_s"]) * NS, int(record["debit_account"]),
        int(record["credit_account"]), int(record["ledger"]),
    )  # fmt: skip


def _arrival(legs: Records) -> Records:
    """Return the leg that credits the recipient, which is the last one of a remittance."""
    leg: Records = legs[-1 if legs["code"][-1] == TransferCode.CONVERTED else 0]
    return leg


def _linked(packed: bytes) -> bytes:
    transfers = np.frombuffer(bytearray(packed), TRANSFER)
    transfers["flags"] |= int(TransferFlag.LINKED)
    return transfers.tobytes()
