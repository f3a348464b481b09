"""Somebody with an errand, who knows the screens' text and some habits, and nothing of the menu's code."""

from __future__ import annotations

import contextlib
import random
from collections.abc import Mapping
from dataclasses import dataclass

from tests.service.one_node import PIN
from tests.ussd_edge.people.errands import AMOUNT, AMOUNT_SHOWN, ASKS_AMOUNT, OTIENO, Errand
from tests.ussd_edge.people.judge import Harm, HarmError, require
from tests.ussd_edge.people.line import Line, LineDroppedError
from tests.ussd_edge.people.reading import Reading
from tests.ussd_edge.wires import Shown
from ussd_edge.menu.words import Words

NEW_PIN, WRONG_PIN = "7391", "2469"
REQUESTS_MAX = 120  # who needs more goes round in circles
SLIPS_MAX = 2  # a third wrong PIN would lock it
_DONE_BEFORE = ("You sent {amount} to {name} at {time}. Send again?", "You made this payment at {time}. Pay again?")
_PAID_LATELY = ("Already paid at {time}: {amount} to {name}.", "Your last payment was at {time}.")
_TOO_LATE = "Too late: the money was sent. Request a reversal under {reversal_menu}. {care}"
_STOPPED = ("Stopped. {amount} for {name} is back in your account.", "You stopped this payment. Nothing was paid.")
_NOT_PAID = ("Nothing was paid.", "Not paid yet: {amount} to {name}.", "{amount} for {name} was not paid.")
_TRY_AGAIN = "The service is busy. Nothing was paid. Please try again."  # is obeyed, and tells of no earlier try
_DO_NOT_PAY = (
    "We do not know yet if it went through. Do NOT pay again now. Dial again, or check your mini statement.",
    "We still do not know if {amount} for {name} was paid. Do NOT pay it again.",
)
_QUESTION = "To confirm, enter the last 3 digits of the number you are paying."
_AS_WRITTEN = {AMOUNT: ("1,200", "Ksh 1200", "1200/=", "1,200.00"), OTIENO: ("+254712000002", "0712 000 002")}
_MISTYPED = {AMOUNT: ("120", "12000000", "12oo"), OTIENO: ("0712000003", "0712000020", "071200002")}


@dataclass(frozen=True)
class Temper:
    """How likely each is, wherever it can happen."""

    mistypes: float = 0
    hesitates: float = 0
    hurries: float = 0  # types a whole journey and the PIN without looking
    starts_over: float = 0  # instead of going on
    gives_up: float = 0  # on reading that nothing was paid


class Person:
    def __init__(
        self, errand: Errand, slip: Mapping[str, str], words: Words, line: Line, temper: Temper, dice: random.Random
    ) -> None:
        self._errand, self._words, self._line, self._temper, self._dice = errand, words, line, temper, dice
        self._answers = {ASKS_AMOUNT: AMOUNT} | {ask: text.format(**slip) for ask, text in errand.answers.items()}
        self._pays, self._payee = errand.payee is not None, (errand.payee or "").format(**slip)
        self.is_done: bool | None = False  # as far as this person knows; None = unsure
        self.pin = PIN
        self._has_left = self._is_warned = self._has_hurried = self._was_away = self._typed_new_pin = False
        self._slips = 0
        self.inputs = 0  # typed after reading, without the pages of menus

    async def run(self) -> None:
        while not self._has_left:
            require(self._line.requests < REQUESTS_MAX, Harm.STUCK)
            with contextlib.suppress(LineDroppedError):
                await self._follow(await self._dial())

    def _does(self, likelihood: float) -> bool:
        return self._dice.random() < likelihood

    async def _hesitate(self) -> None:
        """Once at most for minutes. Who comes back from that, or was warned, reads."""
        if self._does(self._temper.hesitates):
            is_long = not (self._was_away or self._has_hurried) and self._does(0.5)
            self._was_away |= is_long
            await self._line.pause(360 if is_long else 10)

    async def _dial(self) -> Shown:
        await self._hesitate()
        habit = () if self._errand.errs and self._line.requests else self._errand.habit
        if not habit or self._is_warned or self._was_away or not self._does(self._temper.hurries):
            return await self._line.dial()
        self._has_hurried = True
        has_saved_code = self._does(0.3) and all(map(str.isdigit, habit)) and "1" not in habit[1:]
        shown = await self._line.dial("*".join(habit) if has_saved_code else "")
        for text in (self.pin,) if has_saved_code else (*habit, self.pin):
            if not shown.ends:
                self.is_done = None if text == self.pin else self.is_done
                shown = await self._line.type(text)
        return shown

    async def _follow(self, shown: Shown) -> None:
        while self._line.requests < REQUESTS_MAX:
            screen = Reading(self._words, shown.text)
            while screen.has_more and not screen.key_of(*self._errand.items):
                shown = await self._line.type("98")
                screen = Reading(self._words, shown.text, screen)
            self._learn(screen)
            if self._has_left or shown.ends:
                return
            await (self._line.pause(15) if screen.says(*_DO_NOT_PAY) else self._hesitate())
            self.inputs += 1 if screen.key_of(*self._errand.items) else screen.pages
            shown = await self._line.type(self._input(screen))

    def _learn(self, screen: Reading) -> None:
        is_done = screen.says(*self._errand.done, *_DONE_BEFORE, *_PAID_LATELY, _TOO_LATE)
        if self._typed_new_pin and (is_done or screen.says("Your PIN has been changed.")):
            self.pin, self._typed_new_pin = NEW_PIN, False
        elif self._typed_new_pin and screen.is_wrong_pin:  # never told how that ended: tries the other one
            self.pin = PIN if self.pin == NEW_PIN else NEW_PIN
        if screen.says(*_DO_NOT_PAY):
            self.is_done, self._is_warned = None, True
        elif screen.says(*_STOPPED):
            self.is_done, self._has_left = False, True
        elif is_done:
            self.is_done = True
            self._has_left = not (self._errand.stops and screen.key_of("Stop this payment"))
        elif self._pays and screen.says(*_NOT_PAID) and not screen.says(_TRY_AGAIN):
            self.is_done, self._has_left = False, self._does(self._temper.gives_up)
        elif screen.is_wrong_pin:
            self.is_done = False

    def _input(self, screen: Reading) -> str:
        if screen.says(*_DO_NOT_PAY):
            return ("" if self._does(self._temper.starts_over) else screen.key_of("Check again")) or "0"
        if key := screen.key_of("Stop this payment"):
            self.is_done = None
            return key
        if screen.asks("Kibubu") and self._pays:  # who hurried past the news relies on being asked before the PIN
            require(self.is_done is not None or self._has_hurried, Harm.UNSURE)
        if (key := screen.key_of("Continue")) and (self.is_done is None or not self._does(self._temper.starts_over)):
            return key
        if key := screen.key_of(*reversed(self._errand.items)) or screen.key_beside(self._errand.listed):
            return self._typed(key, "77")
        return self._secret(screen) or self._answer(screen)

    def _secret(self, screen: Reading) -> str:
        if screen.asks("Enter new PIN (4 digits)"):
            return self._typed(NEW_PIN, "1234", "739")
        if screen.asks("Enter new PIN again"):
            typed = self._typed(NEW_PIN, "7319")
            self._typed_new_pin |= typed == NEW_PIN
            return typed
        if not any(map(screen.asks, ("Enter PIN", "Enter old PIN", "Enter the PIN of {number}"))):
            return ""
        if self._pays and not screen.is_wrong_pin and not screen.shows(AMOUNT_SHOWN, self._payee):
            return screen.key_of("Home") or "00"
        self.is_done = None
        return self.pin if self._typed_new_pin else self._typed(self.pin, WRONG_PIN, "246")

    def _answer(self, screen: Reading) -> str:
        for prompt, text in self._answers.items():
            if screen.asks(prompt):
                written = self._dice.choice((text, *_AS_WRITTEN.get(text, ())))
                return self._typed(written, *(_MISTYPED.get(text, ()) if self._pays else ()), "?")
        if screen.asks("Or enter another number"):
            return self._payee
        if screen.says(_QUESTION):
            self.is_done = None
            return self._typed(self._payee[-3:], self.pin)
        if screen.asks("1 Yes"):
            return "1"
        if key := screen.key_of("Exit"):  # a slow ledger gives the plain menu, which may lack the line
            return key
        raise HarmError(Harm.STUCK)

    def _typed(self, meant: str, *slips: str) -> str:
        if self._slips == SLIPS_MAX or not self._does(self._temper.mistypes):
            return meant
        self._slips += 1
        return self._dice.choice(slips)
