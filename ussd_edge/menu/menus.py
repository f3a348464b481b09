"""This module decides which menu items a phone is shown. Hiding an item never changes the meaning of a key."""

from __future__ import annotations

from functools import lru_cache

from ussd_edge.menu import availability, fields, texts
from ussd_edge.menu import journeys as j
from ussd_edge.menu.answers import Answer, Profile
from ussd_edge.menu.asks import Asking, AskProfile, AskRails
from ussd_edge.menu.layouts import SHORTCUTS, Item, Items
from ussd_edge.menu.paging import View
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.state import MenuState, last_view
from ussd_edge.menu.texts import N_
from ussd_edge.menu.tree import Journey, Menu
from ussd_edge.menu.words import Words

BLOCKED = "pin_locked"  # the outcome of a session on a phone that was reported lost
_PINS = (fields.PIN, fields.OLD_PIN, fields.LOST_PIN, fields.PIN_OR_ID)
_RAILS = AskRails()
_WELCOME = N_("Welcome to {brand}. To register, take your ID to any agent.")


def view(at: MenuState, menu: Menu) -> Asking[View]:
    if not at.accepted:
        return (yield from home(at))
    profile, rails = (yield AskProfile()).profile, (yield _RAILS).rails
    lines = _listed(at.words, menu, availability.hidden(rails, profile))
    barring = (yield from barred(at)) if menu in (j.AGENT, j.BUSINESS) or not lines else None
    if barring or lines:
        return barring or at.view(at.words(menu.title), *lines)
    return at.view(refused(at.words, Answer("tariff_missing")), outcome="tariff_missing")


def home(at: MenuState) -> Asking[View]:
    words, profile = at.words, (yield AskProfile()).profile
    if profile.is_blocked:
        return last_view(words.say(texts.LOCKED), BLOCKED)
    if profile.is_first_pin_due:
        welcome = words(N_("Welcome to {brand}. To choose your PIN:"))
        lines = (welcome, words(fields.OWN_ID_NUMBER.prompt), *_lines(words, (j.LANGUAGE, j.NOT_ME)))
    elif not profile.has_account:
        may_report = j.REPORT_FRAUD not in availability.unavailable((yield _RAILS).rails)
        own = _lines(words, (j.OPEN_ACCOUNT,) * profile.may_register + (j.REPORT_FRAUD,) * may_report)
        agent = " ".join((words.layout.keyed(words.layout.home)[j.HELP], words(N_("Find an agent"))))
        lines = (words(_WELCOME), *_lines(words, (j.LANGUAGE, j.LOCK)), agent, *own)
    else:
        hidden = availability.hidden((yield _RAILS).rails, profile)
        lines = (*_of_pin(words, profile), words.brand, *_listed(words, words.layout.home, hidden, profile.has_paid))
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
    if not status and node in availability.BARRABLE and node in availability.unavailable((yield _RAILS).rails):
        status = "tariff_missing"
    if not status:
        return (yield from locked(at))
    text = refused(at.words, Answer(status))
    return at.view(text, outcome=status) if isinstance(node, Menu) else last_view(text, status)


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
        and _has_use(words, item)
        and (has_paid or item is not j.PAY_AGAIN)
        if isinstance(item, Journey) or _listed(words, item, hidden)
    )


def _has_use(words: Words, item: Item) -> bool:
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
    return tuple(f"{key} {words(item.item)}" for item, key in keyed if item in items and _has_use(words, item))
