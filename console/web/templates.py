"""This module renders the Jinja2 templates in each language, and defines their filters. Every value is escaped."""

from __future__ import annotations

import functools
import hashlib
import re
from collections.abc import Collection, Mapping, Sequence
from itertools import count
from pathlib import Path

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup

from console import labels, languages, limits, navigation
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import currency_of, currency_of_ledger
from kibubu_client.operator import current_operator
from kibubu_client.phones import example_phone, national, normalised
from kibubu_shared.admin.money import money

STATIC = {path.name: path.read_bytes() for path in (Path(__file__).parents[1] / "static").iterdir()}
_NO_BREAK = "\N{NO-BREAK SPACE}"
_VERSION = hashlib.sha256(b"".join(STATIC[name] for name in sorted(STATIC))).hexdigest()[:12]


def render(language: str, template: str, values: Mapping[str, object]) -> str:
    return _environment(language).get_template(template).render(values)


@functools.cache
def _environment(language: str) -> Environment:
    environment = Environment(
        loader=PackageLoader("console"), autoescape=True, undefined=StrictUndefined, trim_blocks=True,
        lstrip_blocks=True, auto_reload=False,
    )  # fmt: skip
    environment.globals.update(
        _=functools.partial(languages.say, language), LANGUAGES=languages.LANGUAGES, VERSION=_VERSION, limits=limits,
        words=labels, navigation=navigation, operator=current_operator, example_phone=example_phone,
    )  # fmt: skip
    environment.filters.update(
        money=lambda amount_minor, letters: money(letters, amount_minor).replace(" ", _NO_BREAK),
        decimal=lambda amount_minor, letters: currency_of(letters).decimal(amount_minor),
        amount=lambda amount_minor, letters: currency_of(letters).plain(amount_minor).replace(" ", _NO_BREAK),
        letters=lambda ledger: currency_of_ledger(ledger).letters,
        count=lambda number: f"{number:,.0f}".replace(",", current_operator().marks[0].replace(" ", _NO_BREAK)),
        phone=_phone,
        time=time_text,
        labelled=_labelled,
    )
    return environment


def time_text(timestamp_ns: int, letters: str) -> str:
    """Format a time in the currency's country, as SMS and statements do."""
    return f"{clock_of(letters).local(timestamp_ns):%Y-%m-%d %H:%M:%S}"


def _labelled(cells: Markup, titles: Sequence[str], numbers: Collection[int]) -> Markup:
    """Label each cell with its column's title, which a narrow screen shows beside it.

    User input is escaped, so it contains no `<td>`.
    """
    columns = count()

    def label(_: re.Match[str]) -> str:
        at = next(columns)
        return Markup('<td data-label="{}"{}>').format(titles[at], Markup(' class="number"') if at in numbers else "")

    return Markup(re.sub("<td>", label, str(cells)))


def _phone(number: str, letters: str) -> str:
    """Format a phone number. A meter or a bank account that only begins like a foreign number stays as it is."""
    shown = national(number, letters)
    return number if shown.startswith("+") and not normalised(shown, letters) else shown
