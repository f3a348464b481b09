"""The pages, from the templates beside this file, and how values are written in them. Jinja2 escapes every value."""

from __future__ import annotations

from collections.abc import Sequence

from jinja2 import Environment, PackageLoader, StrictUndefined
from kibubu.review.v1 import review_pb2

from fraud.review_page import pictures
from fraud.review_page.logins import Login
from fraud.words import ANSWERS, WORDS, words_of_question
from kibubu_process.country_clock import clock_of
from node.ledger.currencies import CURRENCIES

COMMENT_BYTES_MAX = 500
ROWS_MAX = 12  # of an account's payments; the picture shows all that came
STATES = {
    review_pb2.REVIEW_STATE_WAITING: "waiting",
    review_pb2.REVIEW_STATE_RELEASED: "released",
    review_pb2.REVIEW_STATE_REFUSED: "refused",
    review_pb2.REVIEW_STATE_EXPIRED: "expired",
}
VERDICTS = {review_pb2.VERDICT_RELEASE: "release", review_pb2.VERDICT_REFUSE: "refuse"}


def login_form(message: str) -> str:
    return _render("login.html", login=None, message=message)


def queue(login: Login, payments: Sequence[review_pb2.HeldPayment], total: int, now_ns: int) -> str:
    return _render("queue.html", login=login, payments=payments, total=total, now_ns=now_ns)


def payment(login: Login, details: review_pb2.GetHeldPaymentResponse, message: str = "") -> str:
    return _render("payment.html", login=login, details=details, held=details.payment, message=message)


def error(status: int, message: str, login: Login | None) -> str:
    return _render("error.html", login=login, status=status, message=message)


def _render(template: str, **values: object) -> str:
    return _TEMPLATES.get_template(template).render(values)


def _amount(amount_minor: int, currency: str) -> str:
    """A currency that only a newer node knows is written in minor units."""
    known = CURRENCIES.get(currency)
    return known.text(amount_minor) if known is not None else f"{amount_minor:,} minor units"


def _time(timestamp_ns: int, currency: str) -> str:
    """In the currency's country, as in texts and statements, and as the model takes the hour."""
    return f"{clock_of(currency).local(timestamp_ns):%Y-%m-%d %H:%M:%S}"


_TEMPLATES = Environment(
    loader=PackageLoader("fraud.review_page"),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)
_TEMPLATES.globals.update(
    pictures=pictures,
    ANSWERS=ANSWERS,
    STATES=STATES,
    VERDICTS=VERDICTS,
    ROWS_MAX=ROWS_MAX,
    COMMENT_BYTES_MAX=COMMENT_BYTES_MAX,
)
_TEMPLATES.filters.update(
    amount=_amount,
    money=lambda amount_minor, currency: f"{currency} {_amount(amount_minor, currency)}",
    change=lambda item, currency: ("-" if item.is_debit else "+") + _amount(item.amount_minor, currency),
    time=_time,
    hours=lambda duration_ns: f"{duration_ns / 3.6e12:.1f} h",
    score=lambda score_ppm: f"{score_ppm / 1e6:.3f}",
    party=lambda party: f"{party.name} {party.handle}".strip() or f"account {party.account_number}",
    reason=lambda name: WORDS.get(name, name.replace("_", " ")),
    question=words_of_question,
)
