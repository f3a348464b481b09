"""Names the rights that a request needs, from its route and body alone.

A request that cannot be translated is still stored as a failed operation with a signed callback. The nodes cannot see
what such a request was for, so the edge passes these rights along.
"""

from __future__ import annotations

from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_REVERSE, Right

from api_edge.dialects.gsma.context import GsmaContext


def rights_for(context: GsmaContext) -> tuple[Right.ValueType, ...]:
    """Return the rights that allow this request. The key needs at least one of them."""
    match context.resource, context.echo.get("type"):
        case "batch", _:
            return (RIGHT_APPROVE,) if context.is_patch else (RIGHT_PAY_OUT,)
        case "account", _:
            return (RIGHT_PAY_OUT, RIGHT_APPROVE) if context.is_patch else (RIGHT_COLLECT,)
        case "mandate" | "code", _:
            return (RIGHT_COLLECT,)
        case "transaction", "reversal":
            return (RIGHT_REVERSE,)
        case "transaction", "adjustment" if "originalTransactionReference" in context.echo:
            return (RIGHT_REVERSE,)
        case "transaction" | "quotation", "disbursement" | "deposit" | "adjustment":
            return (RIGHT_PAY_OUT,)
        case "transaction", "inttransfer":  # a quotation for a customer's transfer needs only the right to collect
            return (RIGHT_PAY_OUT,)
    return RIGHT_COLLECT, RIGHT_PAY_OUT
