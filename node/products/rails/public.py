"""The only names of the rails product that other products and the outputs may import."""

from node.products.rails.bank_accounts import registered
from node.products.rails.booking import refund_claim
from node.products.rails.plan import Plan
from node.products.rails.quoting import OutgoingQuotes
from node.products.rails.routes import routes_of
from node.products.rails.states import FOLLOW_UP, is_refunded
from node.products.rails.tokens import tokens_of_payment
from node.products.rails.waiting import cancel_in, waiting_payments

__all__ = [
    "FOLLOW_UP",
    "OutgoingQuotes",
    "Plan",
    "cancel_in",
    "is_refunded",
    "refund_claim",
    "registered",
    "routes_of",
    "tokens_of_payment",
    "waiting_payments",
]
