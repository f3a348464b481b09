"""The only names of the rails product that other products and the outputs may import."""

from node.products.rails.orders import OutgoingQuotes
from node.products.rails.records.destinations import registered_bank_account as registered
from node.products.rails.records.outgoing import FOLLOW_UP, is_refunded
from node.products.rails.rules.booking import refund_claim, tokens_of_payment
from node.products.rails.rules.waiting import cancel_in, waiting_payments
from node.products.rails.terms import Plan, plan_now, routes_of

__all__ = [
    "FOLLOW_UP",
    "OutgoingQuotes",
    "Plan",
    "cancel_in",
    "is_refunded",
    "plan_now",
    "refund_claim",
    "registered",
    "routes_of",
    "tokens_of_payment",
    "waiting_payments",
]
