"""This module arranges the journeys into the operator's menus, and maps keys to journeys and back.

People save codes that dial straight through. So a key depends only on the layout, never on the customer or on the
products that are enabled, and new items are added only at the end of a menu.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from kibubu_client.currencies import Currency
from ussd_edge.menu import fields
from ussd_edge.menu import journeys as j
from ussd_edge.menu.journeys import Journey, Menu, Place
from ussd_edge.menu.texts import LANGUAGES, N_

Item = Menu | Journey
Items = tuple[Item, ...]
_KEYS = tuple(str(number) for number in range(1, 91))  # ASCII digits only, without leading zeros
# The first screens of phones without an account or a PIN offer these journeys, wherever the layout has put them.
SHORTCUTS: Mapping[str, Item] = {
    "91": j.LANGUAGE, "92": j.LOCK, "93": j.HELP, "94": j.OPEN_ACCOUNT, "95": j.NOT_ME, "96": j.REPORT_FRAUD,
}  # fmt: skip


@dataclass(frozen=True, slots=True, eq=False)
class Layout:
    """A menu tree. A path holds positions in the tree, which differ from the keys only in the main menu."""

    home: Menu
    positions: Mapping[str, str]  # by key of the main menu, in ascending order
    languages: tuple[str, ...] = tuple(LANGUAGES)
    titles: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # the operator's own, by language
    fingerprint: str = ""  # differs if any key has another meaning; empty for the layouts of release 0.3.0

    def read(self, place: Place, text: str, currency: Currency) -> str | None:
        """Return the input in its accepted form, or None if it is invalid at this place."""
        if place.node is self.home:
            return self.positions.get(text)
        if isinstance(place.node, Menu):
            return text if text in _KEYS[: len(place.node.items)] else None
        if place.field is fields.LANGUAGE:
            return text if text in _KEYS[: len(self.languages)] else None
        return text if place.field.accepts(text, currency) else None

    def place_of(self, accepted: Sequence[str]) -> Place:
        node: Item = self.home
        depth = 0
        while isinstance(node, Menu):
            if depth == len(accepted):
                return Place(node)
            node, depth = node.items[int(accepted[depth]) - 1], depth + 1
        given = tuple(accepted[depth:])
        is_last = len(given) >= len(node.fields)
        return Place(node, node.last if is_last else node.fields[len(given)], given, is_last)

    def keyed(self, menu: Menu) -> dict[Item, str]:
        """Return a menu's items with their lowest keys, in the order of the keys."""
        if menu is not self.home:
            return dict(zip(menu.items, _KEYS, strict=False))
        found: dict[Item, str] = {}
        for key, position in self.positions.items():
            found.setdefault(menu.items[int(position) - 1], key)
        return found

    def path_to(self, journey: Journey) -> tuple[str, ...]:
        return _path_to(journey, self.home)

    def items_to(self, journey: Journey) -> Items:
        """Return the items that a customer chooses to reach the journey."""
        path = self.path_to(journey)
        return tuple(self.place_of(path[: depth + 1]).node for depth in range(len(path)))

    def keys_to(self, journey: Journey) -> tuple[str, ...]:
        first, *rest = self.path_to(journey)
        return (next(key for key, position in self.positions.items() if position == first), *rest)

    def poster_keys(self) -> dict[str, list[int]]:
        """Return the settings of the `qr` document that name menu keys."""
        journeys = {"till_key": j.PAY_TILL, "paybill_key": j.PAY_BILL, "agent_key": j.WITHDRAW}
        return {name: [*map(int, self.keys_to(journey))] for name, journey in journeys.items()}


def _path_to(journey: Journey, menu: Menu) -> tuple[str, ...]:
    for number, item in enumerate(menu.items, 1):
        below = _path_to(journey, item) if isinstance(item, Menu) else ()
        if item is journey or below:
            return (str(number), *below)
    return ()


def with_all_below(node: Item) -> Items:
    below = node.items if isinstance(node, Menu) else ()
    return (node, *(one for item in below for one in with_all_below(item)))


def layout_of(items: Items, keys: Sequence[str] = ()) -> Layout:
    """Return the layout with this main menu. `keys` holds the position for each key, if the two differ."""
    positions = dict(zip(_KEYS, keys or _KEYS[: len(items)], strict=False))
    shortcuts = {key: one for key, one in SHORTCUTS.items() if one not in items}
    positions |= zip(shortcuts, _KEYS[len(items) :], strict=False)
    return Layout(Menu("", "{brand}", (*items, *shortcuts.values())), positions)


# The items that an operator can place, by their names in the configuration.
ITEMS: Mapping[str, Item] = {
    "send_money": j.SEND, "withdraw_cash": j.WITHDRAW, "buy_airtime": j.AIRTIME, "pay_bill": j.PAY_BILL,
    "pay_till": j.PAY_TILL, "pay_again": j.PAY_AGAIN, "pay_request": j.PAY_A_REQUEST,
    "decline_request": j.REFUSE_A_REQUEST, "remove_saved_bill": j.FORGET_BILLER, "pay_utility": j.PAY_UTILITY,
    "prepaid_tokens": j.TOKENS, "balance": j.BALANCE, "statement": j.STATEMENT, "reversal": j.RETURN_A_PAYMENT,
    "stop_payment": j.STOP_A_PAYMENT, "change_pin": j.CHANGE_PIN, "forgot_pin": j.PIN_FORGOTTEN, "lost_phone": j.LOCK,
    "permissions": j.CONSENTS, "help": j.HELP, "language": j.LANGUAGE, "send_voucher": j.SEND_VOUCHER,
    "withdrawal_code": j.VOUCHER_SECRET, "collect_voucher": j.COLLECT_VOUCHER, "send_to_wallet": j.SEND_TO_WALLET,
    "send_to_bank": j.SEND_TO_BANK, "send_abroad": j.SEND_ABROAD, "savings": j.SAVINGS_MENU, "overdraft": j.OVERDRAFT,
    "standing_orders": j.STANDARD_STANDING_ORDERS_MENU, "agent": j.AGENT, "business": j.BUSINESS,
    "report_fraud": j.REPORT_FRAUD, "own_limit": j.OWN_LIMIT,
}  # fmt: skip
PRODUCT_ITEMS: Mapping[str, Items] = {  # by the product's name in a profile
    "airtime": (j.AIRTIME,), "vouchers": (j.SEND_VOUCHER, j.VOUCHER_SECRET, j.COLLECT_VOUCHER),
    "remittances": (j.SEND_ABROAD,), "utilities": (j.PAY_UTILITY, j.TOKENS), "other_wallets": (j.SEND_TO_WALLET,),
    "bank_transfers": (j.SEND_TO_BANK,), "bulk_payments": (), "savings": (j.SAVINGS_MENU,),
    "overdraft": (j.OVERDRAFT,), "standing_orders": (j.STANDARD_STANDING_ORDERS_MENU,),
}  # fmt: skip
_ACCOUNT, _SAVE_AND_BORROW, OTHER_SERVICES = N_("My account"), N_("Save and borrow"), N_("Other services")

# The standard layout. Items that are often hidden come last, so that the keys of the others have no gaps.
STANDARD_MAIN = (
    "send_money", "withdraw_cash", "buy_airtime", "pay", "my_account", "other_transfers", "save_and_borrow", "agent",
    "business",
)  # fmt: skip
STANDARD_GROUPS: Mapping[str, tuple[str, tuple[str, ...]]] = {
    "pay": (N_("Payments"), ("pay_bill", "pay_till", "requests", "pay_again", "remove_saved_bill", "utilities")),
    "requests": (N_("Payment requests"), ("pay_request", "decline_request")),
    "utilities": (N_("Utilities"), ("pay_utility", "prepaid_tokens")),
    "my_account": (
        _ACCOUNT,
        ("balance", "statement", "reversal", "security", "stop_payment", "help", "language", "report_fraud"),
    ),
    "security": (N_("Security"), ("change_pin", "forgot_pin", "lost_phone", "permissions", "own_limit")),
    "other_transfers": (N_("Other transfers"), ("vouchers", "send_to_wallet", "send_to_bank", "send_abroad")),
    "vouchers": (N_("Vouchers"), ("send_voucher", "withdrawal_code", "collect_voucher")),
    "save_and_borrow": (_SAVE_AND_BORROW, ("standing_orders", "savings", "overdraft")),
}

_CLASSIC_ACCOUNT = Menu(_ACCOUNT, _ACCOUNT, (
    j.STATEMENT, j.RETURN_A_PAYMENT, j.PAY_A_REQUEST, j.REFUSE_A_REQUEST, j.CHANGE_PIN, j.LOCK, j.STOP_A_PAYMENT,
    j.PIN_FORGOTTEN, j.VOUCHER_SECRET, j.FORGET_BILLER, j.CONSENTS, j.COLLECT_VOUCHER, j.TOKENS, j.OWN_LIMIT,
))  # fmt: skip
CLASSIC = layout_of((
    j.SEND, j.PAY_TILL, j.PAY_BILL, j.AIRTIME, j.BALANCE, j.LANGUAGE, j.WITHDRAW, j.SEND_VOUCHER, _CLASSIC_ACCOUNT,
    j.AGENT, j.BUSINESS, j.SEND_ABROAD, j.PAY_AGAIN, j.LOCK, j.HELP, j.OPEN_ACCOUNT, j.NOT_ME, j.PAY_UTILITY,
    j.SEND_TO_WALLET, j.SEND_TO_BANK,
    Menu(_SAVE_AND_BORROW, _SAVE_AND_BORROW, (j.SAVINGS_MENU, j.OVERDRAFT, j.STANDING_ORDERS_MENU)),
    j.REPORT_FRAUD,
))  # fmt: skip
RELEASED = {
    "classic": CLASSIC,
    "withdraw_second": layout_of(CLASSIC.home.items, (*"17423596", *_KEYS[8:17], "8", *_KEYS[17:22])),
}
