"""This module maps the ledger's enums to the console's labels, which templates translate.

A tone selects a colour: "good", "wait", "bad" or "".
"""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as reports
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2

from console.languages import N_, Sentence
from console.navigation import MENUS
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus

ROLES = {
    "care": N_("Customer care"), "analyst": N_("Fraud analyst"), "finance": N_("Finance"),
    "operations": N_("Operations"), "business": N_("Business"), "auditor": N_("Auditor"),
    "compliance": N_("Compliance"), "operator": N_("Operator"),
}  # fmt: skip
_BY_OPERATOR = ("", "Transfer in", "Transfer out", "Money paid in", "Money taken out")
_KINDS: dict[int, str] = {
    PaymentKind.SEND_MONEY: N_("Send money"),
    PaymentKind.PAY_TILL: N_("Buy goods"),
    PaymentKind.PAY_BILL: N_("Pay bill"),
    PaymentKind.BUY_AIRTIME: N_("Airtime"),
    PaymentKind.SEND_TO_UNREGISTERED: N_("Voucher"),
    PaymentKind.CASH_IN: N_("Deposit"),
    PaymentKind.CASH_OUT: N_("Withdrawal"),
    PaymentKind.AGENT_FLOAT: N_("Float between agents"),
    PaymentKind.MERCHANT_PAYOUT: N_("Pay-out"),
    PaymentKind.REDEEM_VOUCHER: N_("Voucher redeemed"),
    PaymentKind.REVERSAL: N_("Reversal"),
    PaymentKind.REFUND: N_("Refund"),
    PaymentKind.REMITTANCE: N_("Sent abroad"),
    PaymentKind.PAY_REQUEST: N_("Request paid"),
    PaymentKind.BULK_PAYOUT: N_("Bulk payment"),
    payments_pb2.PAYMENT_KIND_SAVE: N_("Moved to savings"),
    payments_pb2.PAYMENT_KIND_WITHDRAW_SAVINGS: N_("Withdrawn from savings"),
    payments_pb2.PAYMENT_KIND_LOCK_SAVINGS: N_("Moved to locked savings"),
    payments_pb2.PAYMENT_KIND_PAY_UTILITY: N_("Utility payment"),
    payments_pb2.PAYMENT_KIND_SEND_TO_WALLET: N_("Sent to another provider"),
    payments_pb2.PAYMENT_KIND_SEND_TO_BANK: N_("Sent to a bank"),
    payments_pb2.PAYMENT_KIND_SETTLE_TO_BANK: N_("Settled to the bank"),
    payments_pb2.PAYMENT_KIND_RECEIVE_FROM_PARTNER: N_("Received through a partner"),
    payments_pb2.PAYMENT_KIND_OVERDRAFT_REPAYMENT: N_("Overdraft repayment"),
}
_ACCOUNTS: dict[int, str] = {
    AccountKind.CUSTOMER: N_("Customer"),
    AccountKind.TILL: N_("Till"),
    AccountKind.PAYBILL: N_("Paybill"),
    AccountKind.AGENT: N_("Agent"),
    AccountKind.ISSUANCE: N_("E-money issued"),
    AccountKind.FEE_REVENUE: N_("Fees"),
    AccountKind.SAVINGS: N_("Savings"),
    AccountKind.LOCKED_SAVINGS: N_("Locked savings"),
    AccountKind.DEBT: N_("Customers' debts"),
    AccountKind.EXCISE_DUTY: N_("Excise duty"),
    AccountKind.AIRTIME: N_("Airtime"),
    AccountKind.LIQUIDITY: N_("Liquidity"),
    AccountKind.SUSPENSE: N_("Suspense"),
}
STATES: dict[int, tuple[str, str]] = {
    feed_pb2.PAYMENT_STATE_DONE: (N_("Paid"), "good"),
    feed_pb2.PAYMENT_STATE_RELEASED: (N_("Paid"), "good"),
    feed_pb2.PAYMENT_STATE_DECIDED: (N_("Done"), "good"),
    feed_pb2.PAYMENT_STATE_REFUSED: (N_("Failed"), "bad"),
    feed_pb2.PAYMENT_STATE_HELD: (N_("On hold"), "wait"),
    feed_pb2.PAYMENT_STATE_CANCELLED: (N_("Cancelled"), ""),
    feed_pb2.PAYMENT_STATE_EXPIRED: (N_("Expired"), ""),
    feed_pb2.PAYMENT_STATE_CHALLENGED: (N_("Step-up challenge"), "wait"),
}
LINE_STATES: dict[int, tuple[str, str]] = {
    ledger_pb2.LINE_STATE_PAID: (N_("Paid"), "good"),
    ledger_pb2.LINE_STATE_RESERVED: (N_("On hold"), "wait"),
    ledger_pb2.LINE_STATE_CANCELLED: (N_("Cancelled"), ""),
}
_FAILURES = {int(one): one.name.lower().replace("_", " ") for one in PaymentStatus}
RIGHTS = {1: N_("Collect"), 2: N_("Pay out"), 3: N_("Read"), 4: N_("Reverse"), 5: N_("Approve")}
DELIVERIES = {
    1: (N_("Pending"), "wait"), 2: (N_("Delivered"), "good"), 3: (N_("Failed"), "bad"), 4: (N_("Disabled"), "bad"),
    5: (N_("Not needed"), ""),
}  # fmt: skip
PARTNER_STATES = {
    rails_pb2.STATE_RESERVED: (N_("On hold"), "wait"),
    rails_pb2.STATE_SENDING: (N_("Sent to the partner"), "wait"),
    rails_pb2.STATE_ACCEPTED: (N_("Accepted by the partner"), "wait"),
    rails_pb2.STATE_NEEDS_REVIEW: (N_("Pending review"), "bad"),
    rails_pb2.STATE_SETTLED: (N_("Delivered"), "good"),
    rails_pb2.STATE_FAILED: (N_("Failed"), ""),
    rails_pb2.STATE_REVERSED: (N_("Reversed by the partner"), ""),
}
FRAUD_KINDS = {reports.FRAUD_KIND_SCAM: N_("Scam"), reports.FRAUD_KIND_TAKEOVER: N_("Account takeover")}
REPORT_STATES = {
    reports.REPORT_STATE_OPEN: (N_("Pending review"), "wait"),
    reports.REPORT_STATE_UPHELD: (N_("Upheld"), "good"),
    reports.REPORT_STATE_REJECTED: (N_("Rejected"), "bad"),
}
# What care can tell a caller, by the name of a holding.
PROTECTIONS = {
    "waiting_money": N_(
        "An unusual payment of {amount} has arrived. The money can be used from {time}. Until then, it can only be "
        "returned."
    ),
    "waiting_payment": N_(
        "A payment of {amount} to a new recipient will be sent at {time}. Until then, it can be cancelled."
    ),
    "fraud_hold": N_(
        "{amount} is on hold because a payment was reported as fraud. Do not tell the caller who reported it."
    ),
    "swap_cooling_off": N_(
        "The SIM or the number is new. Until {time}, another {amount} can be withdrawn or paid to new recipients. "
        "More is refused."
    ),
    "reset_cooling_off": N_(
        "The PIN was reset. Until {time}, another {amount} can be withdrawn or paid to new recipients. "
        "More is challenged or refused."
    ),
    "own_limit": N_(
        "The customer's own limit for cash and new recipients is {amount} in 24 hours. Staff cannot change it."
    ),
    "own_limit_left": N_("{amount} of this limit is left."),
    "own_limit_raise": N_("The limit rises to {amount} at {time}."),
    "own_limit_end": N_("The limit ends at {time}."),
}
ACTIONS = {
    "logged_in": N_("logged in"),
    "logged_out": N_("logged out"),
    "asked_for": N_("tried to open"),
    "submitted": N_("submitted a form"),
    "wrong_password": N_("entered a wrong password"),
    "wrong_second_factor": N_("failed two-factor authentication"),
    "changed_password": N_("changed the password"),
    "added_passkey": N_("added a passkey"),
    "removed_passkeys": N_("removed passkeys"),
    "searched": N_("searched"),
    "looked": N_("viewed"),
    "downloaded": N_("downloaded"),
    "froze": N_("froze the account"),
    "held_for_court": N_("held money for a court order"),
    "stopped_order": N_("cancelled a standing order"),
    "thawed": N_("unfroze the account"),
    "unblocked": N_("unblocked the PIN"),
    "reset_pin": N_("issued a temporary PIN"),
    "swapped_sim": N_("recorded a SIM swap"),
    "corrected_id": N_("corrected the ID"),
    "closed": N_("closed the account"),
    "erased": N_("erased personal data from these entries"),
    "noted": N_("added a note"),
    "complained": N_("recorded a complaint"),
    "resolved": N_("resolved a complaint"),
    "took_case": N_("took a case"),
    "released_case": N_("released a case"),
    "decided_case": N_("decided a case or an alert"),
    "validated_report": N_("validated a report"),
    "filed_report": N_("filed the report"),
    "reported_fraud": N_("took a fraud report"),
    "marked_fraud": N_("marked a payment as fraud"),
    "marked_honest": N_("marked a payment as not fraud"),
    "changed_list": N_("changed a fraud list"),
    "requested_user": N_("requested an invitation"),
    "disabled_user": N_("disabled a user"),
    "confirmed_users": N_("confirmed the users after a restore"),
    "texted_again": N_("resent an SMS"),
    "proposed": N_("requested approval"),
    "approved": N_("approved"),
    "refused": N_("rejected"),
    "cancelled": N_("cancelled a request"),
    "ordered": N_("ordered a payment"),
    "paid": N_("paid"),
    "uploaded": N_("uploaded"),
    "settled": N_("matched"),
    "signed": N_("signed off"),
    "reopened": N_("unmatched"),
    "restarted": N_("restarted"),
    "handed_over": N_("transferred leadership"),
    "withdrew": N_("revoked or removed"),
    "changed": N_("changed"),
}
OUTCOMES = {
    "done": N_("Done"),
    "pending": N_("Pending"),
    "failed": N_("Failed"),
    "denied": N_("Denied"),
    "unknown": N_("Outcome unknown"),
    "": "",
}
_SUBJECTS = {
    "accounts": N_("Account #{id}"),
    "stories": N_("Payment {id}"),
    "payments": N_("Held payment {id}"),
    "fraud-reports": N_("Fraud report {id}"),
    "outgoing": N_("Payment {id}"),
    "waiting-payments": N_("Payment {id}"),
    "proposals": N_("Approval request {id}"),
    "reversals": N_("Reversal {id}"),
    "bulk": N_("Bulk payment {id}"),
}


def subject(path: str) -> Sentence:
    """Return the words for the subject of an audit log entry, which is the path of a page or a form."""
    steps = path.strip("/").split("/")
    titles = {page: title for menu in MENUS.values() for page, title in menu} | {"/me": N_("Your login")}
    count = next((count for count in range(len(steps), 0, -1) if f"/{'/'.join(steps[:count])}" in titles), 0)
    if count < 2 <= len(steps) and steps[0] in _SUBJECTS and any(map(str.isdigit, steps[1])):
        page, rest = Sentence(_SUBJECTS[steps[0]], {"id": steps[1]}), steps[2:]
    elif count:
        page, rest = Sentence(titles[f"/{'/'.join(steps[:count])}"]), steps[count:]
    else:
        return Sentence("{words}", {"words": " ".join(steps).capitalize()})
    return Sentence("{page}: {rest}", {"page": page, "rest": " ".join(rest)}) if rest else page


def kind(number: int) -> str:
    return _KINDS.get(number, N_("Transfer by the operator"))


def is_automatic(line: ledger_pb2.StatementLine) -> bool:
    """Return whether a product made this transfer, such as an overdraft's draw, so that only the node can name it."""
    return not line.kind and line.description not in _BY_OPERATOR


def line_kind(line: ledger_pb2.StatementLine) -> str:
    return line.description if is_automatic(line) else kind(line.kind)


def kinds() -> dict[int, str]:
    return {int(number): label for number, label in _KINDS.items()}


def failure(status: int) -> str:
    """Return a failed payment's status in the words of docs/reference/statuses.md, which are not translated."""
    return _FAILURES.get(status, f"status {status}")


def account_kind(number: int) -> str:
    return _ACCOUNTS.get(number, N_("Other"))
