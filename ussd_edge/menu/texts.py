"""This module lists the languages and the sentences that several screens share.

Every other sentence is defined where it is shown.
"""

from __future__ import annotations

from collections.abc import Callable

from ussd_edge.septets import to_gsm

LANGUAGES = {  # native names, in the order of the language menu
    "en": "English", "sw": "Kiswahili", "fr": "Français", "ha": "Hausa", "yo": "Yoruba", "pt": "Português",
}  # fmt: skip


def N_(text: str) -> str:  # noqa: N802
    """Mark a text for extraction into the catalogues. It is translated where it is shown."""
    return text


BACK, HOME, EXIT, MORE = N_("Back"), N_("Home"), N_("Exit"), N_("More")  # extraction misses N_ within an f-string
NUMBER, NOT_A_NUMBER = N_("Enter phone number"), N_("Invalid phone number.")
PIN, NOT_A_PIN = N_("Enter PIN"), N_("A PIN has 4 digits.")
MAY_BE_THE_PIN = N_("Do not enter your PIN here. If it is the amount, start with 0.")
SAME_AGAIN = N_("Same again? Start with 0.")
COUNTED_ONCE = N_("An entry arrived twice and counted once. Read the next screen carefully.")
CONTINUE = N_("Continue")
PIN_WITH_ZERO = N_("Type 0 before the PIN.")
NOT_A_CHOICE = N_("Choose a number from the list.")
NOT_AN_AMOUNT, NOT_A_WHOLE_AMOUNT = (
    N_("Invalid amount. Enter e.g. 500 or 500.50."),
    N_("Invalid amount. Enter e.g. 5000, without cents."),
)
RATE_CHANGED, PRICE_CHANGED = N_("New rate. Nothing was paid."), N_("New price. Nothing was paid.")
CHECK_AGAIN = N_("Nothing was paid. Check the details again.")
PAYEE_CHANGED = N_("This number has a new owner. Nothing was paid.")
NAME_WITHHELD = N_("Name not shown.")
NOT_PAID = N_("Nothing was paid.")
BALANCE_AFTER = N_("Balance {balance}.")
NO_ACCOUNT = N_("You have no {brand} account yet. Take your ID to any agent.")
LOCKED = N_("The account is blocked. Nothing can be paid from it. {care}")
PIN_CHANGED = N_("Your PIN has been changed.")
NO_TOKENS = N_("You have no prepaid tokens.")
GOODBYE = N_("Thank you for using {brand}.")
TOO_LONG = N_("Too much was entered. Please dial again.")
LOST = N_("The session has ended. If you were paying, check your balance before you pay again.")
BUSY = N_("The service is busy. Nothing was paid. Please try again.")
NOT_KNOWN = N_("We do not know yet if it went through. Do NOT pay again now. Dial again, or check your mini statement.")
NOT_TAKEN = N_("The service is busy. Dial again to see the result or to continue: you pay only once.")
NOT_KNOWN_YET = N_("We do not know yet if it worked. Dial again and continue to see the result.")
BUSY_READING = N_("The service is busy. Please try again.")
TOO_OFTEN = N_("Too many requests from this phone. Please wait a minute.")
NOT_IN_USE = N_("This service code is not in use.")
BROKEN = N_("The service has a problem. If you were paying, check your balance before you pay again.")
PIN_DIALLED = N_("Never dial your PIN: others can see it. Nothing was paid. Dial without it and change your PIN.")
STOP_UNKNOWN = N_("We do not know yet if it was stopped. Dial again at once and try again.")


def _english_plural(one: str, many: str, count: int) -> str:
    return one if count == 1 else many


class Sentences:
    """The texts of one language, converted to the GSM alphabet.

    `translate` and `plural` are the gettext and ngettext functions of its catalogue.
    """

    def __init__(
        self,
        translate: Callable[[str], str] = lambda text: text,
        plural: Callable[[str, str, int], str] = _english_plural,
    ) -> None:
        self.translate = translate
        self.plural = plural
        self._known: dict[str, str] = {}  # bounded by the size of the catalogue

    def __call__(self, text: str) -> str:
        known = self._known.get(text)
        if known is None:
            known = self._known[text] = to_gsm(self.translate(text))
        return known


ENGLISH = Sentences()
