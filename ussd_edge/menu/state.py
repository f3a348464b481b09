"""This module holds the state of the menu after the inputs that have been read so far."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import TypedDict

from msgspec import Struct

from ussd_edge.menu import texts
from ussd_edge.menu.answers import SESSION_LOST, UNANSWERED, UNKNOWN, Answer, Offer
from ussd_edge.menu.asks import Asking, AskInputResult, AskOffer
from ussd_edge.menu.fields import Field
from ussd_edge.menu.journeys import Caller, Place
from ussd_edge.menu.marks import Challenged, Input, InputResult, Mark, StaleQuote, Stoppable, WrongPin, text_of
from ussd_edge.menu.orders import Order
from ussd_edge.menu.paging import NEXT, View, pages
from ussd_edge.menu.refusals import refused
from ussd_edge.menu.words import Words
from ussd_edge.septets import SCREEN_SEPTETS_MAX, is_basic

BACK, HOME = "0", "00"
CONTINUE = "99"  # continues or stops a payment; nobody presses it by habit
_REJECTED = "?"  # replaces an invalid input in a path, because the input may have been a PIN


class Phone(Struct, frozen=True, gc=False):
    """The calling phone.

    `number` has no +, `words_of` holds the available languages, and `language` is the initial one.
    """

    number: str
    words_of: Mapping[str, Words]
    language: str = "en"
    septets_max: int = SCREEN_SEPTETS_MAX
    repeats_need_zero: bool = False  # see session_position.py


class Wallet(TypedDict):
    """The fields by which a request to the ledger names an account."""

    msisdn: str
    currency: str


class MenuState(Struct, gc=False):
    phone: Phone
    language: str
    words: Words  # the texts of `language`
    place: Place
    inputs: Sequence[Input] = ()
    path: list[Input] = []  # the inputs up to and including the one being read
    accepted: tuple[str, ...] = ()
    screen: int = 0  # the number of inputs before the current screen; paging and retries do not change it
    page: int = 0
    notice: str = ""  # shown above the screen
    offer: Offer | None = None  # the current screen's offer, once it is loaded
    depends_on_offer: bool = False  # the inputs alone no longer determine what is paid
    # like `depends_on_offer`, but for the whole session: another edge may read its CONTINUE differently
    may_be_resumed: bool = False
    is_list_lost: bool = False  # a key of this screen's list could not be interpreted
    is_ambiguous: bool = False  # edges may therefore interpret the following inputs differently, until HOME
    tries_left: int | None = None  # set after a wrong PIN
    question: int | None = None  # the pending step-up challenge, which the next input answers
    warning: int = 0  # shown above `question`
    is_stoppable: bool = False  # the next input stops the payment or leaves its screen
    paid_step: int = 0  # with `question` or `is_stoppable`, the index of the payment's PIN
    paid: Answer | None = None  # the outcome of a stoppable payment, until the next input
    permit: str = ""  # see InputResult
    digest: str = ""
    ending: InputResult | None = None
    is_provisional: bool = False  # the reading of an input depended on later inputs, so a longer path may change it
    _order: tuple[Place, Order | None] | None = None  # caches the order of a place

    def set_language(self, language: str) -> None:
        self.language, self.words = language, self.phone.words_of[language]

    @property
    def step(self) -> int:
        return len(self.path) - 1

    @property
    def wallet(self) -> Wallet:
        return Wallet(msisdn=self.phone.number, currency=self.words.currency.letters)

    @property
    def is_newest(self) -> bool:
        """Whether the current input is the request's last. All earlier inputs have been answered before."""
        self.is_provisional = True
        return len(self.path) == len(self.inputs)

    @property
    def ahead(self) -> list[str]:
        """The inputs after the one that is being read."""
        self.is_provisional = True
        return [text_of(one) for one in self.inputs[len(self.path) :]]

    @property
    def filled_in(self) -> tuple[str, ...]:
        """The accepted inputs without the confirmation after the last field, which is valid for one payment only."""
        return self.accepted[:-1] if self.place.is_agreed else self.accepted

    @property
    def same_pin_hint(self) -> str:
        """The sentence for a screen that asks for the PIN that was just typed, or ""."""
        return self.words(texts.PIN_WITH_ZERO) if self.phone.repeats_need_zero else ""

    def order(self) -> Order | None:
        if not self.place.is_last:
            return None
        if self._order is None or self._order[0] is not self.place:
            self._order = self.place, self.place.order(Caller(self.phone.number, self.words.currency))
        return self._order[1]

    # --- moving -----------------------------------------------------------------------------------------------------

    def go(self, accepted: tuple[str, ...], notice: str = "") -> None:
        """Move to a new screen, and clear the state of the previous one."""
        self.accepted, self.screen, self.notice = accepted, len(self.path), notice
        self.place = self.words.layout.place_of(accepted)
        self.offer = self.tries_left = self.question = self.paid = None
        self.is_stoppable = self.is_list_lost = self.is_ambiguous = False
        self.permit = self.digest = ""

    def reject(self, complaint: str) -> None:
        self.notice = self.words.complaint(complaint)
        self.path[-1] = "" if self.place.field.is_secret else _REJECTED

    def follow(self, mark: Mark) -> None:
        self.path[-1], self.notice, self.tries_left = mark, "", None
        match mark:
            case WrongPin(tries_left):
                self.tries_left = tries_left
            case Challenged(question, warning) if self.question is None:
                self.question, self.warning, self.paid_step = question, warning, self.step
            case Stoppable() if not self.is_stoppable:
                self.paid_step = self.step if self.question is None else self.paid_step
                self.question, self.is_stoppable = None, True
            case StaleQuote(is_of_payee):
                changed = texts.PAYEE_CHANGED if is_of_payee else texts.PRICE_CHANGED
                if (order := self.order()) is not None and order.needs_quote:
                    changed = texts.RATE_CHANGED if order.to_currency else texts.CHECK_AGAIN
                self.go(self.accepted, f"{self.words(changed)} {self.same_pin_hint}".rstrip())
            case InputResult() if mark.outcome:
                self.ending = mark
                self.path[-1] = mark if self.continues_after(mark) else ""
            case InputResult():
                self.go(mark.accepted, mark.text)
                self.permit, self.digest = mark.permit, mark.digest

    def settle(self, text: str, deciding: Asking[Mark]) -> Asking[None]:
        """Apply the ledger's decision on an input.

        A gateway that sends whole paths repeats the input with each step, and the ledger may decide differently by
        then. So the first result is stored and reused.
        """
        typed = (*self.accepted, text)
        mark: Mark | None = None if self.is_newest else (yield AskInputResult(self.step, typed)).result
        if mark is None:
            mark = yield from deciding
            if isinstance(mark, InputResult) and self.continues_after(mark):
                yield AskInputResult(self.step, typed, mark)
        self.follow(mark)

    def recall(self, about: Order | str) -> Asking[Offer | None]:
        if self.offer is None:
            self.offer = (yield AskOffer(self.screen, about)).offer
        return self.offer

    def continues_after(self, result: InputResult) -> bool:
        text = result.text
        if not result.outcome or (len(text) <= self.phone.septets_max and is_basic(text)):
            return not result.outcome
        return len(self.pages(last_view(text, result.outcome))) > 1

    # --- endings ----------------------------------------------------------------------------------------------------

    def end(self, sentence: str, outcome: str = "ok", **values: object) -> InputResult:
        return InputResult(self.words.say(sentence, **values), outcome=outcome)

    def done(self, sentence: str, **values: object) -> InputResult:
        """Return an ending that the next dial repeats, because a customer who missed it would do the same again."""
        text = self.words.say(sentence, **values)
        return InputResult(text, outcome="ok", recap=text)

    def lost(self) -> InputResult:
        """Return the ending for an input that answers a screen whose offer is lost."""
        return self.end(texts.LOST, SESSION_LOST)

    def failed(self, answer: Answer, *, changes: bool = True) -> Mark:
        """Return the result of a failed action that is not a payment.

        `changes` says whether the action changes anything, so that an unknown outcome matters.
        """
        if answer.status == "pin_wrong":
            return WrongPin(min(answer.tries_left, 9))
        if answer.status in UNANSWERED:
            is_open = changes and answer.status == UNKNOWN
            return self.end(texts.NOT_KNOWN_YET if is_open else texts.BUSY_READING, answer.status)
        return InputResult(refused(self.words, answer), outcome=answer.status)

    # --- showing ----------------------------------------------------------------------------------------------------

    def view(self, *lines: str, prompt: str = "", outcome: str = "continue") -> View:
        return View((self.notice, *lines), self.words.back, prompt, outcome)

    def asking(self, expected: Field, above: str, outcome: str = "continue") -> View:
        build = _asking.__wrapped__ if above else _asking  # The text above a prompt may be about the customer.
        return build(self.words, expected, above, outcome)

    def pages(self, view: View) -> Sequence[str]:
        return pages(view, self.words.more, self.phone.septets_max)


@lru_cache(maxsize=256)  # a field's prompt is the same for every phone
def _asking(words: Words, expected: Field, above: str, outcome: str) -> View:
    takes_next = expected.accepts(NEXT, words.currency)
    return View((above, words.say(expected.prompt)), words.back, outcome=outcome, takes_next=takes_next)


def initial_state(phone: Phone, inputs: Sequence[Input] = (), *, is_resumed: bool = False) -> MenuState:
    """Return the state before the first input."""
    words = phone.words_of[phone.language]
    return MenuState(phone, phone.language, words, Place(words.layout.home), inputs, may_be_resumed=is_resumed)


def last_view(text: str, outcome: str) -> View:
    return View((text,), outcome=outcome, ends=True)
