"""This module formats the amounts, taxes, names, times, dial codes and customer care number in an SMS."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache, lru_cache

from kibubu_client import phones
from kibubu_client.country_clock import Clock, clock_of
from kibubu_client.currencies import currency_of
from kibubu_client.operator import current_operator, depends_on_operator
from kibubu_client.taxes import Taxes, taxes_text
from ussd_edge.menu.journeys import Journey
from ussd_edge.menu.layouts import CLASSIC, Layout
from ussd_edge.menu.texts import N_, Sentences
from ussd_edge.septets import BASIC, length, shortened, to_gsm
from ussd_edge.sms.limits import NAME_SEPTETS_MAX, ONE_SMS_SEPTETS_MAX, TEXT_SEPTETS_MAX

GRAMMARS = SHORT, MPESA = "short", "mpesa"
_CURRENCY_SIGNS = {"KES": "Ksh", "UGX": "USh", "TZS": "TSh", "ZAR": "R", "USD": "$"}
_CLOCK_OF_24_HOURS = frozenset({"fr", "pt"})
_MINUTE_NS = 60 * 1_000_000_000
_IS_PLAIN = bytes([chr(code) in BASIC for code in range(256)])  # a table for `bytes.translate`
_CALL_US, _GO_TO_AN_AGENT = N_("Call us: {number}."), N_("Go to an agent.")


@dataclass(frozen=True, slots=True)
class Style:
    """The operator's settings for the wording of SMS messages."""

    brand: str = field(default_factory=lambda: current_operator().brand)
    default_language: str = "en"
    clock: Clock | None = None  # None uses each recipient's country
    service_code: str = ""  # such as *384*100#
    customer_care: str = ""
    grammar: str = SHORT
    masks_payer_numbers: bool = False  # in messages to merchants
    layout: Layout = CLASSIC


class SmsFormatter:
    """Formats messages in one language, with the currency, phone numbers and time zone of one country."""

    def __init__(self, words_of: Mapping[str, Sentences], style: Style, language: str, currency: str) -> None:
        self.style, self.currency = style, currency
        is_offered = language in words_of and language in style.layout.languages
        self.language = language if is_offered else style.default_language
        self._words = words_of[self.language]
        self._clock = style.clock or clock_of(currency)
        self._always = {"brand": style.brand, "menu": style.service_code or style.brand}
        self._forms: dict[tuple[str, ...], str] = {}
        self._keys_to = cache(style.layout.keys_to)
        self._minute, self._moment = -1, dict[str, str]()
        # Never say "call us" without a number: a customer who has to ask for it may get a swindler's.
        number = style.customer_care
        self.where_to_get_help = self.say(_CALL_US, number=number) if number else self.say(_GO_TO_AN_AGENT)

    def say(self, sentence: str, **fields: str) -> str:
        return self.say_all((sentence,), fields)

    def say_all(self, sentences: tuple[str, ...], fields: dict[str, str]) -> str:
        form = self._forms.get(sentences)
        if form is None:
            form = self._forms[sentences] = " ".join(map(self._words, sentences))
        fields.update(self._always)
        text = form.format_map(fields)
        if "  " in text or not text.isprintable():
            return " ".join(text.split())  # close the gap of an empty field, and remove line breaks in names
        return text.strip()

    def money(self, minor: int) -> str:
        return money(minor, self.currency)

    def number(self, msisdn: str) -> str:
        return phones.national(msisdn, self.currency)

    def for_merchant(self, number: str) -> str:
        """Return a customer's formatted number as a merchant may see it."""
        return phones.masked(number) if self.style.masks_payer_numbers else number

    def moment(self, timestamp_ns: int) -> Mapping[str, str]:
        if timestamp_ns // _MINUTE_NS != self._minute:
            self._minute, local = timestamp_ns // _MINUTE_NS, self._clock.local(timestamp_ns)
            self._moment = {
                "day": f"{local.day}/{local.month}",
                "date": f"{local.day}/{local.month}/{local:%y}",
                "time": f"{local:%H:%M}" if self.language in _CLOCK_OF_24_HOURS else f"{local:%I:%M %p}".lstrip("0"),
            }
        return self._moment

    def end_of_wait(self, time_ns: int) -> str:
        """Return the day and the time, rounded up to the minute so that nobody comes back too early."""
        return "{day} {time}".format_map(self.moment(time_ns + _MINUTE_NS - 1))

    def dial(self, sentence: str, journey: Journey, *inputs: str) -> str:
        """Return the sentence with a code that dials straight to that menu item, or "" without a service code."""
        code, keys = self.style.service_code, (*self._keys_to(journey), *inputs)
        return self.say(sentence, code="*".join((code.rstrip("#"), *keys)) + "#") if code else ""


class SmsFormatters(dict[tuple[str, str], SmsFormatter]):
    """A cache of writers by language and currency."""

    def __init__(self, words_of: Mapping[str, Sentences], style: Style) -> None:
        super().__init__()
        self.words_of, self._style = words_of, style

    def __missing__(self, key: tuple[str, str]) -> SmsFormatter:
        writer = self[key] = SmsFormatter(self.words_of, self._style, *key)
        return writer


def is_within(text: str, septets_max: int) -> bool:
    """Return whether the text fits without conversion and is ASCII of one septet a character, as nearly all messages
    are.
    """
    return len(text) <= septets_max and text.isascii() and 0 not in text.encode().translate(_IS_PLAIN)


def joined(*sentences: str) -> str:
    return " ".join(filter(None, sentences))


def readable(name: str) -> str:
    """Return a name as phones can show it, or "" if its letters would become question marks."""
    if is_within(name, NAME_SEPTETS_MAX):
        return name
    return shortened(name, NAME_SEPTETS_MAX) if to_gsm(name).count("?") == name.count("?") else ""


@depends_on_operator
@lru_cache(maxsize=1_024)  # the same amounts and fees recur often
def money(minor: int, letters: str) -> str:
    sign, mark = "-" if minor < 0 else "", _CURRENCY_SIGNS.get(letters, f"{letters} ")
    return f"{sign}{mark}{currency_of(letters).plain(abs(minor))}"


_TAX_BY_NAME, _TAXES_IN_ALL = N_("Incl. {taxes}."), N_("Incl. tax {amount}.")


def with_taxes(writer: SmsFormatter, before: str, taxes: Taxes, after: str) -> str:
    """Return a receipt with its taxes after `before`, which ends with the fee.

    The receipt names each tax, unless giving only their sum saves a part of the SMS or keeps the text whole.
    """
    currency = currency_of(writer.currency)
    by_name = writer.say(_TAX_BY_NAME, taxes=taxes_text(taxes, currency))
    in_all = writer.say(_TAXES_IN_ALL, amount=currency.plain(sum(minor for _, minor in taxes)))
    return min(joined(before, by_name, after), joined(before, in_all, after), key=_tax_parts)


def _tax_parts(text: str) -> int:
    septets = length(to_gsm(text))
    return 1 + (septets > ONE_SMS_SEPTETS_MAX) + (septets > TEXT_SEPTETS_MAX)
