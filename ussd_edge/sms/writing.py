"""How an SMS writes what it tells: money, numbers, moments, and what to dial."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from kibubu_client.currencies import currency_of
from ussd_edge.menu.journeys import Journey, path_to
from ussd_edge.menu.texts import Sentences

_CURRENCY_SIGNS = {"KES": "Ksh", "UGX": "USh", "TZS": "TSh", "ZAR": "R", "USD": "$"}
_CLOCK_OF_24_HOURS = frozenset({"fr", "pt"})


@dataclass(frozen=True, slots=True)
class Style:
    """What an operator chooses once."""

    brand: str = "Kibubu"
    default_language: str = "en"
    utc_offset: timedelta = timedelta(hours=3)
    service_code: str = ""  # *384*100#; without it, no text says what to dial


def moment(timestamp_ns: int, language: str, style: Style) -> dict[str, str]:
    local = datetime.fromtimestamp(timestamp_ns // 1_000_000_000, UTC) + style.utc_offset
    return {
        "date": f"{local.day}/{local.month}/{local:%y}",
        "time": local.strftime("%H:%M") if language in _CLOCK_OF_24_HOURS else f"{local:%I:%M %p}".lstrip("0"),
    }


def dial(sentence: str, journey: Journey, number: int, words: Sentences, style: Style) -> str:
    """The sentence with a code to dial that leads straight to the PIN prompt."""
    code = "*".join((style.service_code.rstrip("#"), *path_to(journey), str(number)))
    return f" {words(sentence).format(code=f'{code}#')}" if style.service_code else ""


def money(minor: int, letters: str) -> str:
    sign, mark = "-" if minor < 0 else "", _CURRENCY_SIGNS.get(letters, f"{letters} ")
    return f"{sign}{mark}{currency_of(letters).plain(abs(minor))}"
