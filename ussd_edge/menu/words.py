"""This module formats sentences, names, numbers and times in one language, with the operator's settings."""

from __future__ import annotations

import re

from kibubu_client import phones
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import Currency
from kibubu_client.operator import current_operator
from ussd_edge.menu import journeys, texts
from ussd_edge.menu.layouts import CLASSIC, Layout
from ussd_edge.menu.texts import N_, Sentences
from ussd_edge.septets import shortened, to_gsm

NAME_SEPTETS_MAX = 24
_PLAIN_NAME = re.compile(r"[A-Za-z]+(?: [A-Za-z0-9]+)*")  # such a name needs no conversion
_MINUTE_NS = 60_000_000_000
_TIMES = tuple(f"{hour:02}:{minute:02}" for hour in range(24) for minute in range(60))
_MENUS_OF = {  # each placeholder stands for the main menu's items that lead to these journeys
    "{help_menu}": (journeys.RETURN_A_PAYMENT, journeys.PIN_FORGOTTEN),
    "{reversal_menu}": (journeys.RETURN_A_PAYMENT,),
    "{permission_menu}": (journeys.END_A_CONSENT,),
    "{voucher_menu}": (journeys.VOUCHER_SECRET,),
}


class Words(Sentences):
    """The texts and formats of one language, with the operator's brand and menu layout."""

    def __init__(
        self,
        currency: Currency,
        sentences: Sentences,
        customer_care: str = "",
        layout: Layout = CLASSIC,
        language: str = "",
    ) -> None:
        super().__init__(lambda text: self._with_names(sentences.translate(text)), sentences.plural)
        self._known.update(layout.titles.get(language, {}))
        self.brand = current_operator().brand
        self.currency, self.customer_care, self.layout = currency, customer_care, layout
        self.back = (f"0 {self(texts.BACK)}", f"00 {self(texts.HOME)}")
        self.more, self.exit = self(texts.MORE), (f"0 {self(texts.EXIT)}",)
        self._prepared: dict[str, str] = {}  # bounded by the size of the catalogue
        self._clock = clock_of(currency.letters)
        # Never say "call us" without a number: a customer who has to ask for it may get a swindler's.
        no_number = N_("Ask a {brand} agent.")
        self._everywhere = {
            "currency": currency.letters,
            "care": self(N_("Call us: {number}.") if customer_care else no_number).format(number=customer_care),
            "only_care": self(N_("Our only number is {number}.") if customer_care else no_number).format(
                number=customer_care
            ),
        }

    def _with_names(self, text: str) -> str:
        """Fill in the brand and the names of menu items. None of them can contain a brace."""
        for name, items in _MENUS_OF.items():
            if name in text:
                menus = dict.fromkeys(self(self.layout.items_to(one)[0].item).rstrip("?") for one in items)
                text = text.replace(name, " / ".join(menus))
        for name, journey in ("{forgot_pin}", journeys.PIN_FORGOTTEN), ("{stop_menu}", journeys.STOP_A_PAYMENT):
            if name in text:
                text = text.replace(name, ", ".join(self(one.item) for one in self.layout.items_to(journey)))
        return text.replace("{brand}", self.brand)

    def say(self, template: str, **values: object) -> str:
        """Translate the template and fill in the values. The operator's own values are filled in only once."""
        prepared = self._prepared.get(template)
        if prepared is None:
            prepared = self._prepared[template] = self._prepare(template)
        return prepared.format_map(values)

    def _prepare(self, template: str) -> str:
        text = self(template) if template else ""
        for name, value in self._everywhere.items():
            text = text.replace(f"{{{name}}}", value.replace("{", "{{").replace("}", "}}"))
        return text

    def complaint(self, text: str) -> str:
        has_no_cents = text == texts.NOT_AN_AMOUNT and not self.currency.exponent
        return self(texts.NOT_A_WHOLE_AMOUNT if has_no_cents else text)

    def wrong_pin(self, tries_left: int) -> str:
        warning = self.plural("Wrong PIN. {count} try left.", "Wrong PIN. {count} tries left.", tries_left)
        return to_gsm(warning).format(count=tries_left)

    def number(self, number: str) -> str:
        """Return a phone number in its national form, and a till or agent number unchanged."""
        return phones.typed_as_national(number, self.currency.letters) or to_gsm(number)

    def name(self, name: str, number: str = "", septets_max: int = NAME_SEPTETS_MAX) -> str:
        """Return a name on one line. The number replaces a name that is missing or that phones cannot show."""
        if len(name) <= septets_max and _PLAIN_NAME.fullmatch(name):
            return name
        name = " ".join(name.split())
        if number and (not name or to_gsm(name).count("?") > name.count("?")):
            return self.number(number)
        if name.isdecimal() and phones.normalised(name, self.currency.letters):
            return self.number(name)
        return shortened(name, septets_max)

    def name_and_number(self, name: str, number: str, septets_max: int = NAME_SEPTETS_MAX) -> str:
        name, number = self.name(name, number, septets_max), self.number(number)
        return name if number in ("", name) else f"{name} {number}"

    def time(self, time_ns: int) -> str:
        """Return the local time, rounded down to the minute so that a deadline is never shown too late."""
        return _TIMES[(time_ns // _MINUTE_NS + self._clock.offset_minutes) % len(_TIMES)]

    def end_of_wait(self, time_ns: int) -> str:
        """Return the local date and time, rounded up to the minute so that nobody comes back too early."""
        return f"{self._clock.local(time_ns + _MINUTE_NS - 1):%d/%m %H:%M}"

    def date(self, time_ns: int) -> str:
        return f"{self._clock.local(time_ns):%d/%m/%Y}"

    def day(self, time_ns: int) -> str:
        return f"{self._clock.local(time_ns):%d/%m}"
