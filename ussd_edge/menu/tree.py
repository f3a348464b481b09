"""This module defines the nodes of the menu tree, so that a product's module can declare its own part of the tree."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from msgspec import Struct

from kibubu_client.currencies import Currency
from ussd_edge.menu.fields import PIN, Field
from ussd_edge.menu.orders import Order


class Caller(Struct, frozen=True, gc=False):
    """The calling phone's number, without +, and the currency of this edge."""

    number: str
    currency: Currency


MakeOrder = Callable[[Sequence[str], Caller], Order]


@dataclass(frozen=True, slots=True, eq=False)
class Journey:
    """A sequence of input fields, followed by the field `last`, which is usually the PIN. `order` builds a payment from
    the fields. services.py implements the journeys that have no `order`.
    """

    item: str
    fields: tuple[Field, ...] = ()
    order: MakeOrder | None = None
    last: Field = PIN
    needs_account: bool = True


@dataclass(frozen=True, slots=True, eq=False)
class Menu:
    """A list of items. `title` heads its screen, and `item` is its line in the parent menu."""

    item: str
    title: str
    items: tuple[Menu | Journey, ...]
