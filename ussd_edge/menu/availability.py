"""This module finds the menu items that the operator's partners, tariff and products do not support.

The ledger refuses these journeys at every entry point. A product that is closed to new business keeps the journeys with
which customers take their money out, see their debt or cancel an order.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from ussd_edge.menu import journeys as j
from ussd_edge.menu import overdraft_items, savings_menu
from ussd_edge.menu import standing_order_journeys as orders
from ussd_edge.menu.answers import Profile, Rails
from ussd_edge.menu.layouts import Item, Items, with_all_below

_PRODUCTS = {
    "savings": savings_menu.MENU,
    "overdraft": overdraft_items.OVERDRAFT,
    "standing_orders": orders.MENU,
    "own_limits": j.OWN_LIMIT,
}
_SETTLING = (j.SETTLE, j.SETTLE_FLOAT)
# The journeys that need a partner for airtime, bills, wallets and banks.
_OF_PARTNERS: tuple[Items, ...] = (
    j.AIRTIME.items,
    (j.PAY_UTILITY, j.TOKENS),
    (j.SEND_TO_WALLET,),
    (j.SEND_TO_BANK, *_SETTLING),
)
_NEW_BUSINESS: Mapping[str, Items] = {  # by the name of a tariff's table or of a product
    "send_money": (j.SEND, orders.TO_PERSON), "pay_till": (j.PAY_TILL, orders.TO_TILL),
    "pay_bill": (j.PAY_BILL, orders.TO_BILL), "buy_airtime": j.AIRTIME.items, "cash_in": (j.DEPOSIT,),
    "cash_out": (j.WITHDRAW,), "agent_float": (j.SEND_FLOAT,), "merchant_payout": (j.PAY_A_CUSTOMER,),
    "send_to_unregistered": (j.SEND_VOUCHER,), "redeem_voucher": (j.PAY_OUT_VOUCHER,), "remittance": (j.SEND_ABROAD,),
    "pay_utility": (j.PAY_UTILITY,), "send_to_wallet": (j.SEND_TO_WALLET,), "send_to_bank": (j.SEND_TO_BANK,),
    "settle_to_bank": _SETTLING, "overdraft": (overdraft_items.OPT_IN,),
    "standing_orders": (orders.TO_PERSON, orders.TO_TILL, orders.TO_BILL, orders.TO_SAVINGS),
    "savings": (
        savings_menu.OPEN, savings_menu.SAVE, savings_menu.START_LOCK, savings_menu.ADD_TO_LOCK, orders.TO_SAVINGS,
    ),
}  # fmt: skip
# Float leaves an agent's account only by a settlement.
_NOT_FOR_AGENTS: Items = (j.PAY_UTILITY, j.SEND_TO_WALLET, j.SEND_TO_BANK, *_PRODUCTS.values(), orders.STANDARD_MENU)


def unavailable(rails: Rails) -> frozenset[Item]:
    """Return the items that nobody can use now."""
    partners = rails.has_airtime, bool(rails.billers), bool(rails.wallets), bool(rails.banks)
    return _unavailable(partners, rails.products, rails.closed)


@lru_cache(maxsize=16)
def _unavailable(partners: tuple[bool, ...], products: frozenset[str], closed: frozenset[str]) -> frozenset[Item]:
    absent = _PRODUCTS.keys() - products
    return frozenset[Item]().union(
        *(items for items, has_partner in zip(_OF_PARTNERS, partners, strict=True) if not has_partner),
        *(with_all_below(_PRODUCTS[name]) for name in absent),
        with_all_below(j.REPORT_FRAUD) * ("fraud_reports" not in products),
        (j.CHECK_ID,) * ("protection" not in products),
        *(_NEW_BUSINESS.get(name, ()) for name in closed | absent),
    )


BARRABLE = unavailable(Rails(has_airtime=False, closed=frozenset(_NEW_BUSINESS)))


def hidden(rails: Rails, profile: Profile) -> frozenset[Item]:
    """Return the items that this account's menus do not list."""
    return _hidden(unavailable(rails), profile.is_known, profile.is_agent, profile.is_business)


@lru_cache(maxsize=64)
def _hidden(for_all: frozenset[Item], is_known: bool, is_agent: bool, is_business: bool) -> frozenset[Item]:
    return for_all.union(
        (j.OPEN_ACCOUNT, j.NOT_ME),
        (j.AGENT,) * (not is_agent),
        (j.BUSINESS,) * (not is_business),
        _NOT_FOR_AGENTS * (is_known and is_agent),
        # The keys of these journeys keep working, for vouchers and tokens that were bought earlier.
        (j.VOUCHER_SECRET, j.COLLECT_VOUCHER) * for_all.issuperset((j.SEND_VOUCHER, j.PAY_OUT_VOUCHER)),
        (j.TOKENS,) * (j.PAY_UTILITY in for_all),
    )
