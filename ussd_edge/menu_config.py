"""This module declares and validates the menu's settings, which the edge and the SMS outbox must have in common."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Annotated, Any

from msgspec import Meta, field

from kibubu_shared.process.config import ConfigError, Table, table_of
from kibubu_shared.process.settings import one_of
from ussd_edge.catalogues import MENU_DOMAIN, load_catalogue
from ussd_edge.menu import journeys, layouts, texts
from ussd_edge.menu.journeys import Menu
from ussd_edge.menu.layouts import ITEMS, RELEASED, STANDARD_GROUPS, STANDARD_MAIN, Item, Items, Layout, with_all_below
from ussd_edge.menu.texts import LANGUAGES
from ussd_edge.septets import SCREEN_SEPTETS_MAX, length, to_gsm

GROUP_DEPTH_MAX = 3
_Names = Annotated[tuple[str, ...], Meta(min_length=1, max_length=15, title="a list of 1 to 15 items and groups")]
_Title = Annotated[
    str,
    Meta(
        pattern=r"\A[^\W\d_][^{}?\x00-\x1f]{0,29}\Z", title="1 to 30 characters that begin with a letter, without { } ?"
    ),
]


class MenuGroup(Table, frozen=True, forbid_unknown_fields=True):
    title: Annotated[dict[str, _Title], "The title in each language. A standard group needs none."] = field(
        default_factory=dict
    )
    items: Annotated[_Names, "The submenu, in the order of its keys. A standard group needs none."] = ()


class MenuTable(Table, frozen=True, forbid_unknown_fields=True):
    main: Annotated[_Names, "The main menu, in the order of its keys. The default is the standard one."] = ()
    groups: Annotated[dict[str, MenuGroup], "New groups, and changes to the standard ones."] = field(
        default_factory=dict
    )


class MenuSettings(Table, frozen=True, kw_only=True):
    """The base class of both processes' files."""

    default_language: Annotated[
        str, one_of(LANGUAGES), "The language for customers who have not chosen one, unless `languages` is set."
    ] = "en"
    languages: Annotated[
        tuple[Annotated[str, one_of(LANGUAGES)], ...],
        Meta(min_length=1, title="a list of at least one language"),
        "The languages that are offered, with the default first. Without it, all are offered.",
    ] = ()
    menu_numbering: Annotated[
        str,
        one_of((*RELEASED, "standard")),
        "The layout of the menu, the same on all edges and outboxes. Changing it breaks customers' saved short codes.",
    ] = "classic"
    menu: Annotated[MenuTable, "The operator's changes to the standard layout."] = MenuTable()
    launch_products: Annotated[
        tuple[Annotated[str, one_of(tuple(layouts.PRODUCT_ITEMS))], ...],
        Meta(title="a list of products"),
        "The products that get the first keys of the standard layout. Changing it breaks customers' saved short codes.",
    ] = tuple(layouts.PRODUCT_ITEMS)

    @property
    def first_language(self) -> str:
        return self.languages[0] if self.languages else self.default_language

    def layout(self, brand: str) -> Layout:
        """Return the layout. Raises ConfigError, also if a menu does not fit one screen in an offered language."""
        _check_distinct(self.languages, "languages")
        languages = self.languages or tuple(LANGUAGES)
        if self.menu_numbering not in RELEASED:
            layout = _LayoutBuilder(self.menu, languages).build(brand, self.launch_products)
        elif self.menu != MenuTable():
            raise ConfigError(f'menu: needs menu_numbering = "standard", which is {self.menu_numbering!r}')
        else:
            layout = RELEASED[self.menu_numbering]
            if languages == layout.languages:
                return layout
        paths = sorted(_named_paths(layout, layout.home, ""))
        return replace(
            layout, languages=languages, fingerprint=hashlib.sha256(repr((paths, languages)).encode()).hexdigest()
        )


def check_menu(settings: dict[str, Any], brand: str) -> Layout:
    """Return the layout for the keys of an edge's configuration. Raises ConfigError."""
    return table_of(settings, MenuSettings).layout(brand)


def _named_paths(layout: Layout, menu: Menu, keys: str) -> Iterator[tuple[str, str]]:
    names = {item: name for name, item in ITEMS.items()}
    for item, key in layout.keyed(menu).items():
        if item in names:
            yield f"{keys}*{key}", names[item]
        elif isinstance(item, Menu):
            yield from _named_paths(layout, item, f"{keys}*{key}")


def _check_distinct(names: Sequence[str], key: str) -> None:
    for name in names:
        if names.count(name) > 1:
            raise ConfigError(f"{key}: must not have {name!r} twice")


class _LayoutBuilder:
    def __init__(self, table: MenuTable, languages: tuple[str, ...]) -> None:
        self._table = table
        self._titles: dict[str, dict[str, str]] = {language: {} for language in languages}
        self._groups: dict[str, Menu] = {}

    def build(self, brand: str, products: Sequence[str]) -> Layout:
        main = self._items(self._table.main or STANDARD_MAIN, "menu.main", 0)
        for name in self._table.groups:
            if name not in self._groups:
                rule = "must not have the name of an item" if name in ITEMS else "must be listed in a menu"
                raise ConfigError(f"menu.groups.{name}: {rule}")
        # No layout may cut a customer off from savings, a debt or a blocked PIN.
        if rest := _unplaced(STANDARD_MAIN, {one for item in main for one in with_all_below(item)}):
            main += (Menu(layouts.OTHER_SERVICES, layouts.OTHER_SERVICES, rest),)
        self._check_fit("menu.main", Menu("", "", main), brand, {"0": texts.EXIT})
        for name, group in self._groups.items():
            self._check_fit(f"menu.groups.{name}", group, "", {"0": texts.BACK})
        unlisted = {one for name, items in layouts.PRODUCT_ITEMS.items() if name not in products for one in items}
        unlisted.update((journeys.AGENT, journeys.BUSINESS), (journeys.LANGUAGE,) * (len(self._titles) == 1))
        return replace(layouts.layout_of(_listed_first(main, unlisted)), titles=self._titles)

    def _items(self, names: Sequence[str], key: str, depth: int) -> Items:
        _check_distinct(names, key)
        for name in names:
            if name not in (known := {**ITEMS, **STANDARD_GROUPS, **self._table.groups}):
                raise ConfigError(f"{key}: {name[:40]!r} is unknown; there are {', '.join(known)}")
            if name not in ITEMS and depth == GROUP_DEPTH_MAX:
                raise ConfigError(f"{key}: groups must not contain themselves, or be more than {depth} levels deep")
        return tuple(ITEMS.get(name) or self._group(name, depth + 1) for name in names)

    def _group(self, name: str, depth: int) -> Menu:
        key, own = f"menu.groups.{name}", self._table.groups.get(name, MenuGroup())
        title, names = STANDARD_GROUPS.get(name, ("", ()))
        if not (own.items or names):
            raise ConfigError(f"{key}.items: missing, must be a list of items and groups")
        for language, text in own.title.items():
            if language not in LANGUAGES:
                raise ConfigError(f"{key}.title.{language}: must be one of {', '.join(LANGUAGES)}")
            if "?" in to_gsm(text):
                raise ConfigError(f"{key}.title.{language}: must have only characters that phones can show")
        for language, titles in self._titles.items():
            if not (title or language in own.title):
                raise ConfigError(f"{key}.title: missing for the language {language}")
            titles[key] = to_gsm(own.title.get(language) or load_catalogue(MENU_DOMAIN, language)(title))
        self._groups[name] = Menu(key, key, self._items(own.items or names, f"{key}.items", depth))
        return self._groups[name]

    def _check_fit(self, key: str, menu: Menu, brand: str, footer: dict[str, str]) -> None:
        """Check a customer's screen with every product enabled. Agents and businesses may need a second page."""
        items = {
            str(at): one.item for at, one in enumerate(menu.items, 1) if one not in (journeys.AGENT, journeys.BUSINESS)
        }
        for language, titles in self._titles.items():
            words = load_catalogue(MENU_DOMAIN, language)
            lines = (f"{at} {titles.get(text) or words(text)}" for at, text in (items | footer).items())
            if (size := length("\n".join((titles.get(menu.title, brand), *lines)))) > SCREEN_SEPTETS_MAX:
                raise ConfigError(
                    f"{key}: must fit a screen of {SCREEN_SEPTETS_MAX} characters, but has {size} in the language "
                    f"{language}; move items into a group or shorten the titles"
                )


def _listed_first(items: Items, unlisted: set[Item]) -> Items:
    """Move what customers do not see to the end of each menu, so that their keys are consecutive."""
    named = set(ITEMS.values())
    return tuple(
        replace(one, items=_listed_first(one.items, unlisted)) if isinstance(one, Menu) and one not in named else one
        for one in sorted(items, key=lambda item: named.intersection(with_all_below(item)) <= unlisted)
    )


def _unplaced(names: Sequence[str], placed: set[Item]) -> Items:
    """Return the part of the standard layout that is left without the placed items."""
    rest: list[Item] = []
    for name in names:
        title, below = STANDARD_GROUPS.get(name, ("", ()))
        if items := _unplaced(below, placed):
            rest.append(Menu(title, title, items) if len(items) > 1 else items[0])
        elif name in ITEMS and ITEMS[name] not in placed:
            rest.append(ITEMS[name])
    return tuple(rest)
