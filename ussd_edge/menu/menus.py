"""This module decides which menu items a phone is shown. Hiding an item never changes the meaning of a key."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import lru_cache
from itertools import compress

from ussd_edge.menu import fields, texts
from ussd_edge.menu import journeys as j
from ussd_edge.menu.answers import Answer, Profile, Rails
from ussd_edge.menu.asks import Asking, AskProfile, AskRails
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, Menu
from ussd_edge.menu.words import Words

BLOCKED = "pin_locked"  # the outcome of a session on a phone that was reported lost
Items = tuple[Menu | Journey, ...]
_PINS = (fields.PIN, fields.OLD_PIN, fields.LOST_PIN)
_FOR_EVERY_ACCOUNT: Items = (
    j.SEND, j.PAY_TILL, j.PAY_BILL, j.BALANCE, j.LANGUAGE, j.WITHDRAW, j.SEND_VOUCHER, j.ACCOUNT, j.SEND_ABROAD, j.LOCK,
    j.HELP,
)  # fmt: skip
_THROUGH_PARTNERS: Items = (j.AIRTIME, j.PAY_UTILITY, j.SEND_TO_WALLET, j.SEND_TO_BANK, j.SAVE_AND_BORROW)
# The node's name for the product behind each item of "Save and borrow".
_PRODUCTS = dict(zip(j.SAVE_AND_BORROW.items, ("savings", "overdraft", "standing_orders"), strict=True))


def _with_all_below(node: Menu | Journey) -> Items:
    below = node.items if isinstance(node, Menu) else ()
    return (node, *(one for item in below for one in _with_all_below(item)))


def _has_product(*names: str) -> Callable[[Rails], bool]:
    return lambda rails: not rails.products.isdisjoint(names)


# What each item needs in order to be listed.
_PROVIDERS: Mapping[Menu | Journey, Callable[[Rails], object]] = {
    **dict.fromkeys((j.AIRTIME, *j.AIRTIME.items), lambda rails: rails.has_airtime),
    **dict.fromkeys((j.PAY_UTILITY, j.TOKENS), lambda rails: rails.billers),
    j.SEND_TO_WALLET: lambda rails: rails.wallets,
    **dict.fromkeys((j.SEND_TO_BANK, j.SETTLE, j.SETTLE_FLOAT), lambda rails: rails.banks),
    j.SAVE_AND_BORROW: _has_product(*_PRODUCTS.values()),
    **{node: _has_product(name) for item, name in _PRODUCTS.items() for node in _with_all_below(item)},
}
_RAILS, _NO_PARTNERS = AskRails(), Rails()
_WELCOME = N_("Welcome to Kibubu. To register, take your ID to any agent.")


def view(at: MenuState, menu: Menu) -> Asking[View]:
    if menu is j.HOME:
        return (yield from home(at))
    rails = (yield _RAILS).rails
    lines = (f"{key} {at.words(one.item)}" for key, one in enumerate(menu.items, 1) if _is_offered(one, rails))
    barring = (yield from barred(at)) if menu in (j.AGENT, j.BUSINESS) or not _is_offered(menu, rails) else None
    return barring or at.view(at.words(menu.title), *lines)


def home(at: MenuState) -> Asking[View]:
    words, profile = at.words, (yield AskProfile()).profile
    if profile.is_blocked:
        return last_view(words.say(texts.LOCKED), BLOCKED)
    if profile.is_first_pin_due:
        welcome = words(N_("Welcome to Kibubu. To choose your PIN:"))
        lines = (welcome, words(fields.OWN_ID_NUMBER.prompt), *_lines(words, (j.LANGUAGE, j.NOT_ME)))
    elif not profile.has_account:
        own = _lines(words, (j.OPEN_ACCOUNT,) * profile.may_register)
        agent = " ".join((*j.path_to(j.HELP), words(N_("Find an agent"))))
        lines = (words(_WELCOME), *_lines(words, (j.LANGUAGE, j.LOCK)), agent, *own)
    else:
        rails = (yield _RAILS).rails
        listed = _NO_PARTNERS if profile.is_known and profile.is_agent else rails  # float leaves only by a settlement
        has_products = _is_offered(j.SAVE_AND_BORROW, listed)
        offered = rails.has_airtime, bool(listed.billers), bool(listed.wallets), bool(listed.banks), has_products
        lines = (
            *_of_pin(words, profile),
            texts.BRAND,
            *_main_lines(words, profile.is_agent, profile.is_business, profile.has_paid, offered),
        )
    return View((at.notice, *lines), words.exit)


def locked(at: MenuState) -> Asking[View | None]:
    """Return the screen that replaces this one if the account is blocked, or if the journey needs a PIN that is
    locked.
    """
    node, profile = at.place.node, (yield AskProfile()).profile
    if not profile.is_pin_locked or node is j.LOCK or at.is_stoppable:
        return None
    if profile.is_blocked:
        return last_view(at.words.say(texts.LOCKED), BLOCKED)
    # Disputing a reversal needs no PIN, and is in the same journey as agreeing to it.
    may_dispute = node is j.RETURN_A_PAYMENT and not at.place.is_agreed
    if isinstance(node, Journey) and node.last in (fields.PIN, fields.OLD_PIN) and not may_dispute:
        return last_view(" ".join(filter(None, _of_locked_pin(at.words, profile))), "pin_locked")
    return None


def acts_without_pin(at: MenuState) -> bool:
    """Return whether the next input can change something without a PIN."""
    return at.place.is_last and (at.place.field not in _PINS or at.place.node is j.RETURN_A_PAYMENT)


def barred(at: MenuState) -> Asking[View | None]:
    """Return a refusal if this phone may not use the menu or journey, so that it is shown before any field is typed."""
    node = at.place.node
    is_for_anybody = isinstance(node, Journey) and not node.needs_account and node is not j.OPEN_ACCOUNT
    if at.place.given or is_for_anybody:
        return None
    profile = (yield AskProfile()).profile
    if not profile.has_account and not (node is j.OPEN_ACCOUNT and profile.may_register):
        text = N_("Dial again and enter your ID number first.") if profile.is_first_pin_due else texts.NO_ACCOUNT
        return last_view(at.words(text), "payer_not_found")
    status = _refusal(node, profile)
    if not status and node in _PROVIDERS and not _is_offered(node, (yield _RAILS).rails):
        status = "tariff_missing"
    if not status:
        return (yield from locked(at))
    text = refused(at.words, Answer(status))
    return at.view(text, outcome=status) if isinstance(node, Menu) else last_view(text, status)


def _is_offered(item: Menu | Journey, rails: Rails) -> bool:
    return item not in _PROVIDERS or bool(_PROVIDERS[item](rails))


def _refusal(node: Menu | Journey, profile: Profile) -> str:
    if node in (j.AGENT, *j.AGENT.items) and not profile.is_agent:
        return "payer_is_no_agent"
    if node in (j.BUSINESS, *j.BUSINESS.items) and not profile.is_business:
        return "payer_is_no_merchant"
    if node in (j.REGISTER, j.OPEN_ACCOUNT) and profile.is_known and not profile.may_register:
        return "registration_not_offered"
    return ""


@lru_cache(maxsize=256)  # one entry for each language and kind of account
def _main_lines(
    words: Words, is_agent: bool, is_business: bool, has_paid: bool, offered: tuple[bool, ...]
) -> tuple[str, ...]:
    """Return the main menu's lines. `offered` says which of the items in _THROUGH_PARTNERS have a provider."""
    optional = (j.AGENT,) * is_agent + (j.BUSINESS,) * is_business + (j.PAY_AGAIN,) * has_paid
    return _lines(words, (*_FOR_EVERY_ACCOUNT, *optional, *compress(_THROUGH_PARTNERS, offered)))


def _of_pin(words: Words, profile: Profile) -> tuple[str, ...]:
    if profile.reset_ready_ns:
        ready = words(N_("To set it: My account, Forgot PIN.")) if profile.is_reset_ready else ""
        return words(N_("A PIN reset was requested.")), ready, *_lines(words, (j.NOT_ME,))
    return _of_locked_pin(words, profile) if profile.is_pin_locked else ()


def _of_locked_pin(words: Words, profile: Profile) -> tuple[str, ...]:
    by_id = words(N_("Or: My account, Forgot PIN.")) if profile.resets_by_id else ""
    return refused(words, Answer("pin_locked")), by_id


@lru_cache(maxsize=256)  # one entry for each language and set of items
def _lines(words: Words, items: Items) -> tuple[str, ...]:
    """Return the main menu's lines for these items, in ascending order of their keys."""
    moved = {place: key for key, place in j.NUMBERINGS[words.numbering].items()}
    places = (str(j.HOME.items.index(one) + 1) for one in items)
    by_key = {int(moved.get(place, place)): one for place, one in zip(places, items, strict=True)}
    return tuple(f"{key} {words(by_key[key].item)}" for key in sorted(by_key))
