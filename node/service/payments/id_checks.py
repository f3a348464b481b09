"""The identity check at a large or risky cash-out.

The withdrawal is refused, which opens a check for its agent. The agent enters the number of the customer's identity
document, and the customer withdraws again. A check reserves and pays nothing, and the second withdrawal meets every
other rule anew.

The ID number also resets a PIN. So an agent can try one only after the customer's PIN, and only a few times a day.
"""

from __future__ import annotations

import hmac

from msgspec import field
from msgspec.structs import replace

from node.ledger.statuses import PaymentKind, PaymentStatus
from node.ledger.tiers import NS
from node.protection import DAY_NS
from node.service.accounts.customer_records import CUSTOMER
from node.service.payments.order import OK
from node.service.payments.rules import StagedPayment
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, never
from node.service.records.transaction import Transaction

OPEN_NS = 15 * 60 * NS  # for the agent's check, and again for the withdrawal
WRONG_IN_A_DAY_MAX = 3  # for one customer, at all agents together


class IdCheck(JsonRecord, frozen=True):
    """A customer's latest check. It contains no ID number."""

    agent: int = 0
    until_ns: int = 0
    is_passed: bool = False
    wrong_ns: dict[str, int] = field(default_factory=dict)  # the times of wrong numbers, by attempt

    def is_open(self, agent: int, now_ns: int) -> bool:
        return self.agent == agent and now_ns < self.until_ns


ID_CHECK = RecordType("id-check", NUMBER_KEY, versioned_json(IdCheck), is_finished=never)  # by the customer's account


def require(view: LedgerView, payment: StagedPayment, now_ns: int) -> PaymentStatus:
    """Refuse a withdrawal and open its check, unless the customer has just passed one or has no recorded ID."""
    order, account = payment.order, payment.order.payer_account
    if order.terms.kind is not PaymentKind.CASH_OUT or CUSTOMER.read(view.store, account) is None:
        return OK
    version, check = ID_CHECK.version(view.store, account), ID_CHECK.read_or_empty(view.store, account)
    if check.is_passed and check.is_open(order.payee_account, now_ns):
        return OK
    opened = replace(check, agent=order.payee_account, until_ns=now_ns + OPEN_NS, is_passed=False)
    commands = [ID_CHECK.put(account, opened, replaces_version=version)]
    signing = replace(order.signing, refusal=PaymentStatus.ID_CHECK_NEEDED, with_refusal=lambda: commands)
    payment.order = replace(order, signing=signing)
    return signing.refusal


def compare(transaction: Transaction, account: int, agent: int, id_number: str, attempt: str) -> PaymentStatus:
    """Judge the number that an agent entered. A repeated `attempt` counts once.

    Reveal the result only after the commit. A right number writes too, so that concurrent guesses fail alike.
    """
    check, now_ns = transaction.read_or_empty(ID_CHECK, account), transaction.now_ns
    if not check.is_open(agent, now_ns) or (customer := transaction.read(CUSTOMER, account)) is None:
        return PaymentStatus.ID_CHECK_NOT_ASKED
    wrong_ns = {one: time_ns for one, time_ns in check.wrong_ns.items() if time_ns > now_ns - DAY_NS}
    if attempt in wrong_ns:
        return PaymentStatus.ID_NUMBER_DIFFERS
    if len(wrong_ns) >= WRONG_IN_A_DAY_MAX:
        return PaymentStatus.ID_CHECK_LOCKED
    if not hmac.compare_digest(customer.identity.id_number, id_number):
        transaction.put(ID_CHECK, account, replace(check, wrong_ns=wrong_ns | {attempt: now_ns}))
        return PaymentStatus.ID_NUMBER_DIFFERS
    until_ns = check.until_ns if check.is_passed else now_ns + OPEN_NS
    transaction.put(ID_CHECK, account, replace(check, is_passed=True, until_ns=until_ns))
    return OK
