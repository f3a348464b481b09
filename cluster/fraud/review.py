"""Lists held payments, shows one with both accounts' recent activity, and records an analyst's verdict."""

from __future__ import annotations

from datetime import UTC, datetime

from kibubu.review.v1 import review_pb2
from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from cluster.output import Report, fields_of, local_time
from fraud.words import ANSWERS, WORDS, words_of_question
from kibubu_client.currencies import currency_of
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import STATUS_OK

_BARS = " ▁▂▃▄▅▆▇█"
VERDICTS = {review_pb2.VERDICT_RELEASE: "release", review_pb2.VERDICT_REFUSE: "refuse"}
STATES = {
    review_pb2.REVIEW_STATE_WAITING: "waiting",
    review_pb2.REVIEW_STATE_RELEASED: "released",
    review_pb2.REVIEW_STATE_REFUSED: "refused",
    review_pb2.REVIEW_STATE_EXPIRED: "expired",
}


def queue(caller: Caller, size: int) -> Report:
    answer = ask_leader(caller, review_pb2.ListHeldPaymentsRequest(page_size=size))
    table = Table("payment", "held", "left", "from", "to", "amount", "score", "because", title_justify="left")
    now_ns = datetime.now(UTC).timestamp() * 1e9
    for held in answer.payments:
        left_h = (held.expire_time_ns - now_ns) / 3.6e12
        table.add_row(
            held.payment_id.hex(), local_time(held.held_time_ns, held.currency), f"{left_h:.1f} h", held.payer.name,
            held.payee.name, money(held.currency, held.amount_minor), _score(held), _because(held),
        )  # fmt: skip
    return Report(table, payments=answer.payments, waiting_total=answer.waiting_total)


def _held(caller: Caller, payment_id: bytes) -> review_pb2.GetHeldPaymentResponse:
    request = review_pb2.GetHeldPaymentRequest(payment_id=payment_id)
    answer: review_pb2.GetHeldPaymentResponse = ask_leader(caller, request)
    if not answer.found:
        raise KibubuError(f"no held payment has the id {payment_id.hex()}")
    return answer


def decision_plan(caller: Caller, payment_id: bytes, *, release: bool) -> str:
    held = _held(caller, payment_id).payment
    payment = f"{money(held.currency, held.amount_minor)} from {held.payer.name} to {held.payee.name}"
    return f"This {'releases' if release else 'rejects'} {payment}, held because: {_because(held)}."


def show(caller: Caller, payment_id: bytes) -> Report:
    answer = _held(caller, payment_id)
    held = answer.payment
    state = STATES.get(held.state, "?") + (f" by {held.analyst}" if held.analyst else "")
    held_at, ends_at = (local_time(one, held.currency) for one in (held.held_time_ns, held.expire_time_ns))
    lines = [
        f"{held.payment_id.hex()}  {state}",
        f"{money(held.currency, held.amount_minor)} and a fee of {currency_of(held.currency).plain(held.fee_minor)}, "
        f"held {held_at}, ends by itself {ends_at}",
        f"score {_score(held)}, model {held.model_version or 'none'}",
        *(f"  - {WORDS.get(reason, reason)}" for reason in held.reasons),
        *([f"asked: {words_of_question(held.question)}; answered: {ANSWERS[held.answer]}"] if held.answer else []),
        f"{held.analysts_needed} must agree" + "".join(_opinion_text(opinion) for opinion in held.opinions),
    ]
    page = Group(
        "\n".join(lines),
        _account("payer", held.payer, list(answer.payer_history), held.currency),
        _account("payee", held.payee, list(answer.payee_history), held.currency),
    )
    return Report(page, **fields_of(answer, "found"))


def decide(
    caller: Caller, payment_id: bytes, verdict: review_pb2.Verdict.ValueType, analyst: str, comment: str = ""
) -> Report:
    """Record an analyst's verdict and report the result.

    Raises KibubuError if the payment was already decided otherwise.
    """
    request = review_pb2.DecideHeldPaymentRequest(
        payment_id=payment_id, verdict=verdict, analyst=analyst, comment=comment
    )
    answer = ask_leader(caller, request)
    if answer.analysts_missing:
        text = f"{analyst} says {VERDICTS[verdict]}; {answer.analysts_missing} other analyst must agree"
        return Report(text, **fields_of(answer))
    state = STATES.get(answer.state, "?")
    if answer.status != STATUS_OK:
        raise KibubuError(f"{answer.status_name}: the payment is {state} already; nothing was changed")
    where = " (the ledger had it already)" if answer.duplicate else f", position {answer.position}"
    return Report(f"{state} by {analyst}{where}", **fields_of(answer))


def _account(
    role: str, party: review_pb2.Party, history: list[review_pb2.HistoryItem], currency: str
) -> RenderableType:
    """Render one party and its recent transfers.

    `currency` applies if an older node does not report the account's own.
    """
    letters = party.currency or currency
    text = currency_of(letters).plain
    table = Table("when", "amount", "with", "balance after", title_justify="left")
    table.title = (
        f"{role} {party.name} {party.handle}, account {party.account_number}, "
        f"since {local_time(party.create_time_ns, letters)}, "
        f"balance {money(letters, party.balance_minor)}, free {text(party.available_minor)}"
    )
    for item in history[:12]:
        sign = "-" if item.is_debit else "+"
        reserved = " reserved" if item.is_pending else " came back" if item.came_back else ""
        table.add_row(
            local_time(item.timestamp_ns, letters), f"{sign}{text(item.amount_minor)}{reserved}",
            item.other_name or str(item.other_account), text(item.balance_after_minor),
        )  # fmt: skip
    return Group("", table, Text("balance, oldest to newest: " + spark([i.balance_after_minor for i in history[::-1]])))


def spark(values: list[int]) -> str:
    """Return a sparkline with one bar for each value."""
    if not values:
        return ""
    most = max(max(values), 1)
    return "".join(_BARS[max(0, min(8, round(8 * value / most)))] for value in values)


def _opinion_text(opinion: review_pb2.Opinion) -> str:
    comment = f": {opinion.comment}" if opinion.comment else ""
    return f"\n  - {opinion.analyst} says {VERDICTS.get(opinion.verdict, '?')}{comment}"


def _because(held: review_pb2.HeldPayment) -> str:
    return WORDS.get(held.reasons[0], held.reasons[0]) if held.reasons else "not scored"


def _score(held: review_pb2.HeldPayment) -> str:
    return f"{held.score_ppm / 1e6:.3f}"
