"""This module translates the console's text.

Its catalogues are stored beside the USSD menu's, which it uses to show what a phone displayed.
"""

from __future__ import annotations

import functools
import gettext
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import ussd_edge
from ussd_edge.menu import texts
from ussd_edge.menu.texts import N_ as N_

DOMAIN = "console"
LANGUAGES = {code: texts.LANGUAGES[code] for code in ("en", "sw", "fr")}
_FOLDER = Path(ussd_edge.__file__).parent / "locale"


@dataclass(frozen=True, slots=True)
class Sentence:
    """A template and its values, to be translated later."""

    template: str
    values: Mapping[str, object] = field(default_factory=dict)


@functools.cache
def catalogue(language: str, domain: str = DOMAIN) -> gettext.NullTranslations:
    return gettext.NullTranslations() if language == "en" else gettext.translation(domain, _FOLDER, [language])


def say(language: str, template: str | Sentence, /, **values: object) -> str:
    """Return the translated and formatted text. It is plain text, which the page escapes as a whole."""
    if isinstance(template, Sentence):
        return say(language, template.template, **template.values)
    translated = catalogue(language).gettext(template) if template else ""
    values = {name: say(language, one) if isinstance(one, Sentence) else one for name, one in values.items()}
    return translated.format(**values) if values else translated


def chosen(cookie: str, accepted: str) -> str:
    """Return the language from the cookie, or else the first supported one in `accepted`, the Accept-Language
    header.
    """
    wanted = (cookie, *(one.strip()[:2].lower() for one in accepted.split(",")))
    return next((code for code in wanted if code in LANGUAGES), "en")
