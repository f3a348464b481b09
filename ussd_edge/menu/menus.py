"""This module decides which menu items a phone is shown. Hiding an item never changes the meaning of a key.

Items that the operator's partners, tariff and products do not support are hidden.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache

from ussd_edge.menu import fields, texts
from ussd_edge.menu import journeys as j
from ussd_edge.menu.answers import Answer, Profile, Rails
from ussd_edge.menu.asks import Asking, AskProfile, AskRails
from ussd_edge.menu.journeys import Journey, Menu
from ussd_edge.menu.layouts import SHORTCUTS, Item, Items, with_all_below
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.words import Words

# These tables find the menu items that the operator's partners, tariff and products do not support.
#
# The ledger refuses these journeys at every entry point. A product that is closed to new business keeps the journeys
# with which customers take their money out, see their debt or cancel an order.

_PRODUCTS = {
    "savings": j.SAVINGS_MENU,
    "overdraft": j.OVERDRAFT,
    "standing_orders": j.STANDING_ORDERS_MENU,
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
    "send_money": (j.SEND, j.ORDER_TO_PERSON), "pay_till": (j.PAY_TILL, j.ORDER_TO_TILL),
    "pay_bill": (j.PAY_BILL, j.ORDER_TO_BILL), "buy_airtime": j.AIRTIME.items, "cash_in": (j.DEPOSIT,),
    "cash_out": (j.WITHDRAW,), "agent_float": (j.SEND_FLOAT,), "merchant_payout": (j.PAY_A_CUSTOMER,),
    "send_to_unregistered": (j.SEND_VOUCHER,), "redeem_voucher": (j.PAY_OUT_VOUCHER,), "remittance": (j.SEND_ABROAD,),
    "pay_utility": (j.PAY_UTILITY,), "send_to_wallet": (j.SEND_TO_WALLET,), "send_to_bank": (j.SEND_TO_BANK,),
    "settle_to_bank": _SETTLING, "overdraft": (j.OVERDRAFT_OPT_IN,),
    "standing_orders": (j.ORDER_TO_PERSON, j.ORDER_TO_TILL, j.ORDER_TO_BILL, j.ORDER_TO_SAVINGS),
    "savings": (j.OPEN_SAVINGS, j.SAVE, j.START_LOCK, j.ADD_TO_LOCK, j.ORDER_TO_SAVINGS),
}  # fmt: skip
# Float leaves an agent's account only by a settlement.
_NOT_FOR_AGENTS: Items = (
    j.PAY_UTILITY,
    j.SEND_TO_WALLET,
    j.SEND_TO_BANK,
    *_PRODUCTS.values(),
    j.STANDARD_STANDING_ORDERS_MENU,
)


BLOCKED = "pin_locked"  # the outcome of a session on a phone that was reported lost
_PINS = (fields.PIN, fields.OLD_PIN, fields.LOST_PIN, fields.PIN_OR_ID)
_RAILS = AskRails()
_WELCOME = N_("Welcome to {brand}. To register, take your ID to any agent.")


def unavailable_items(rails: Rails) -> frozenset[Item]:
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


BARRABLE = unavailable_items(Rails(has_airtime=False, closed=frozenset(_NEW_BUSINESS)))


def hidden_items(rails: Rails, profile: Profile) -> frozenset[Item]:
    """Return the items that this account's menus do not list."""
    return _hidden(unavailable_items(rails), profile.is_known, profile.is_agent, profile.is_business)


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


def view(state: MenuState, menu: Menu) -> Asking[View]:
    if not state.accepted:
        return (yield from home(state))
    profile, rails = (yield AskProfile()).profile, (yield _RAILS).rails
    lines = _listed(state.words, menu, hidden_items(rails, profile))
    barring = (yield from barred(state)) if menu in (j.AGENT, j.BUSINESS) or not lines else None
    if barring or lines:
        return barring or state.view(state.words(menu.title), *lines)
    return state.view(refused(state.words, Answer("tariff_missing")), outcome="tariff_missing")


def home(state: MenuState) -> Asking[View]:
    words, profile = state.words, (yield AskProfile()).profile
    if profile.is_blocked:
        return last_view(words.say(texts.LOCKED), BLOCKED)
    if profile.is_first_pin_due:
        welcome = words(N_("Welcome to {brand}. To choose your PIN:"))
        lines = (welcome, words(fields.OWN_ID_NUMBER.prompt), *_lines(words, (j.LANGUAGE, j.NOT_ME)))
    elif not profile.has_account:
        may_report = j.REPORT_FRAUD not in unavailable_items((yield _RAILS).rails)
        own = _lines(words, (j.OPEN_ACCOUNT,) * profile.may_register + (j.REPORT_FRAUD,) * may_report)
        agent = " ".join((words.layout.keyed(words.layout.home)[j.HELP], words(N_("Find an agent"))))
        lines = (words(_WELCOME), *_lines(words, (j.LANGUAGE, j.LOCK)), agent, *own)
    else:
        hidden = hidden_items((yield _RAILS).rails, profile)
        lines = (*_of_pin(words, profile), words.brand, *_listed(words, words.layout.home, hidden, profile.has_paid))
    return View((state.notice, *lines), words.exit)


def locked(state: MenuState) -> Asking[View | None]:
    """Return the screen that replaces this one if the account is blocked, or if the journey needs a PIN that is
    locked.
    """
    node, profile = state.place.node, (yield AskProfile()).profile
    if not profile.is_pin_locked or node is j.LOCK or state.is_stoppable:
        return None
    if profile.is_blocked:
        return last_view(state.words.say(texts.LOCKED), BLOCKED)
    # Disputing a reversal needs no PIN, and is in the same journey as agreeing to it.
    may_dispute = node is j.RETURN_A_PAYMENT and not state.place.is_agreed
    if isinstance(node, Journey) and node.last in (fields.PIN, fields.OLD_PIN) and not may_dispute:
        return last_view(" ".join(filter(None, _of_locked_pin(state.words, profile))), "pin_locked")
    return None


def acts_without_pin(state: MenuState) -> bool:
    """Return whether the next input can change something without a PIN."""
    return state.place.is_last and (state.place.field not in _PINS or state.place.node is j.RETURN_A_PAYMENT)


def barred(state: MenuState) -> Asking[View | None]:
    """Return a refusal if this phone may not use the menu or journey, so that it is shown before any field is typed."""
    node = state.place.node
    is_for_anybody = isinstance(node, Journey) and not node.needs_account and node is not j.OPEN_ACCOUNT
    if state.place.given or is_for_anybody:
        return None
    profile = (yield AskProfile()).profile
    if not profile.has_account and not (node is j.OPEN_ACCOUNT and profile.may_register):
        text = N_("Dial again and enter your ID number first.") if profile.is_first_pin_due else texts.NO_ACCOUNT
        return last_view(state.words(text), "payer_not_found")
    status = _refusal(node, profile)
    if not status and node in BARRABLE and node in unavailable_items((yield _RAILS).rails):
        status = "tariff_missing"
    if not status:
        return (yield from locked(state))
    text = refused(state.words, Answer(status))
    return state.view(text, outcome=status) if isinstance(node, Menu) else last_view(text, status)


def _refusal(node: Menu | Journey, profile: Profile) -> str:
    if node in (j.AGENT, *j.AGENT.items) and not profile.is_agent:
        return "payer_is_no_agent"
    if node in (j.BUSINESS, *j.BUSINESS.items) and not profile.is_business:
        return "payer_is_no_merchant"
    if node in (j.REGISTER, j.OPEN_ACCOUNT) and profile.is_known and not profile.may_register:
        return "registration_not_offered"
    return ""


@lru_cache(maxsize=1_024)  # one entry for each language, menu and kind of account
def _listed(words: Words, menu: Menu, hidden: frozenset[Item], has_paid: bool = True) -> tuple[str, ...]:
    """Return a menu's lines. A submenu without lines is left out."""
    return tuple(
        f"{key} {words(item.item)}"
        for item, key in words.layout.keyed(menu).items()
        if item not in hidden
        and key not in SHORTCUTS
        and _is_useful(words, item)
        and (has_paid or item is not j.PAY_AGAIN)
        if isinstance(item, Journey) or _listed(words, item, hidden)
    )


def _is_useful(words: Words, item: Item) -> bool:
    return item is not j.LANGUAGE or len(words.layout.languages) > 1


def _of_pin(words: Words, profile: Profile) -> tuple[str, ...]:
    if profile.reset_ready_ns:
        ready = words(N_("To set it: {forgot_pin}.")) if profile.is_reset_ready else ""
        return words(N_("A PIN reset was requested.")), ready, *_lines(words, (j.NOT_ME,))
    return _of_locked_pin(words, profile) if profile.is_pin_locked else ()


def _of_locked_pin(words: Words, profile: Profile) -> tuple[str, ...]:
    by_id = words(N_("Or: {forgot_pin}.")) if profile.resets_by_id else ""
    return refused(words, Answer("pin_locked")), by_id


@lru_cache(maxsize=256)  # one entry for each language and set of items
def _lines(words: Words, items: Items) -> tuple[str, ...]:
    """Return the main menu's lines for these items, in ascending order of their keys."""
    keyed = words.layout.keyed(words.layout.home).items()
    return tuple(f"{key} {words(item.item)}" for item, key in keyed if item in items and _is_useful(words, item))
