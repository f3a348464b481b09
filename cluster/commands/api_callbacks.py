"""Defines `kibubu api callback`, with which support staff manage a business's webhook deliveries and secrets."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.days import moment_of
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.json_fields import fields_of
from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.vocabulary import DELIVERY_STATES

if TYPE_CHECKING:
    from kibubu.business.v1 import callbacks_pb2 as pb

_BUSINESS = click.argument("business")
_NUMBER = click.IntRange(1, 2**63)
_SINCE = click.option(
    "--since",
    metavar="MOMENT",
    help="Only deliveries since this time, such as '2027-01-31 09:30', in the country of --currency.",
)
_STATE = click.option("--state", type=click.Choice(DELIVERY_STATES), help="Only deliveries in this state.")
_Call = Callable[..., Any]


@click.group()
def callback() -> None:
    """Inspect and resend callbacks, and manage their secrets.

    A callback (webhook) is a signed HTTP request that Kibubu sends to a business.
    """


@callback.command("list")
@_BUSINESS
@_SINCE
@_STATE
@IN_CURRENCY
@AS
def list_deliveries(business: str, since: str | None, state: str | None, currency: str, person: str) -> None:
    """List a business's callback deliveries, oldest first."""
    from kibubu.business.v1 import callbacks_pb2 as pb

    count = 0
    output.result(deliveries=[])
    with _calls(person, business) as call:
        for page in _pages(call, pb.ListDeliveriesRequest(**_selection(since, state, currency))):
            count += len(page.deliveries)
            for delivery in page.deliveries:
                output.item("deliveries", _line(delivery, currency), _fields(delivery))
    if not count:
        output.result("no deliveries")


@callback.command()
@_BUSINESS
@click.argument("number", type=_NUMBER)
@IN_CURRENCY
@AS
def show(business: str, number: int, currency: str, person: str) -> None:
    """Show a delivery and its attempts, newest first."""
    from kibubu.business.v1 import callbacks_pb2 as pb

    with _calls(person, business) as call:
        found = call(pb.GetDeliveryRequest(number=number))
    output.result(
        _line(found.delivery, currency),
        delivery=_fields(found.delivery),
        attempts=[_attempt_fields(one) for one in found.attempts],
    )
    if found.delivery.due_time_ns:
        output.result(f"next attempt at {_time(found.delivery.due_time_ns, currency)}")
    for attempt in found.attempts:
        answer = f"{attempt.status} {attempt.answer.decode(errors='replace')}" if attempt.status else attempt.error
        output.result(_printable(f"{_time(attempt.send_time_ns, currency)}  {attempt.method} {attempt.url}"))
        output.result(_printable(f"  sent: {attempt.body.decode(errors='replace')}"))
        output.result(_printable(f"  after {attempt.duration_ms} ms: {answer}"))


@callback.command()
@_BUSINESS
@click.argument("number", type=_NUMBER, required=False)
@_SINCE
@_STATE
@IN_CURRENCY
@AS
@YES
def resend(
    business: str, number: int | None, since: str | None, state: str | None, currency: str, person: str, *, yes: bool
) -> None:
    """Resend one delivery, or all deliveries since a given time."""
    from kibubu.business.v1 import callbacks_pb2 as pb

    if bool(number) == bool(since) or (number and state):
        raise click.ClickException("give either a delivery's number, or --since (optionally with --state)")
    with _calls(person, business) as call:
        if since:
            confirm_at_terminal(
                f"This resends all {state or 'earlier'} callbacks of {business} since {since}.", yes=yes
            )
        pages = _pages(call, pb.ResendDeliveriesRequest(number=number, **_selection(since, state, currency)))
        queued = sum(page.count for page in pages)
    output.result(f"{queued} queued", queued=queued)


@callback.command("switch-on")
@_BUSINESS
@click.argument("url")
@AS
def switch_on(business: str, url: str, person: str) -> None:
    """Re-enable a callback URL that answered 410 Gone."""
    from kibubu.business.v1 import callbacks_pb2 as pb

    with _calls(person, business) as call:
        call(pb.SwitchAddressOnRequest(url=url))
    output.result(
        "The URL is enabled. To send the callbacks that it missed, run `resend --since MOMENT --state switched_off`.",
        business=business,
        url=url,
    )


@callback.command()
@_BUSINESS
@click.option("--rotate", is_flag=True, help="Create a new signing secret.")
@click.option(
    "--overlap-hours",
    type=click.IntRange(0, 168),
    help="Also sign with the old secret for this many hours. The default is 24.",
)
@IN_CURRENCY
@AS
@YES
def secret(business: str, overlap_hours: int | None, currency: str, person: str, *, rotate: bool, yes: bool) -> None:
    """Show or rotate the secrets that sign callbacks.

    The current secret of BUSINESS is listed first.
    """
    from kibubu.business.v1 import callbacks_pb2 as pb

    if overlap_hours is not None and not rotate:
        raise click.ClickException("--overlap-hours: only with --rotate")
    change = pb.ChangeSigningSecretRequest(request_id=os.urandom(16), overlap_s=overlap_hours and overlap_hours * 3_600)
    with _calls(person, business) as call:
        if rotate:
            hours = 24 if overlap_hours is None else overlap_hours
            confirm_at_terminal(
                f"This gives {business} a new signing secret; the old one expires in {hours} h.", yes=yes
            )
        for one in call(change if rotate else pb.GetSigningSecretsRequest()).secrets:
            until = f"  until {_time(one.expire_time_ns, currency)}" if one.expire_time_ns else ""
            output.item("secrets", one.secret + until, one)


@contextmanager
def _calls(person: str, business: str) -> Iterator[_Call]:
    from cluster.operations.api_keys import all_keys
    from kibubu_client.errors import KibubuError
    from kibubu_shared.admin.calls import ask_leader

    def call(request: Any) -> Any:
        request.business = business
        response = ask_leader(caller, request)
        if response.HasField("refusal"):
            raise KibubuError(f"{response.refusal.field}: {response.refusal.sentence}")
        return response

    with caller_as(person) as caller:
        if not business or next(all_keys(caller, business), None) is None:
            raise KibubuError(f"there is no business {business!r}; `kibubu api key list` shows them")
        yield call


def _pages(call: _Call, request: pb.ListDeliveriesRequest | pb.ResendDeliveriesRequest) -> Iterator[Any]:
    while True:
        page = call(request)
        yield page
        if not page.next_after_number:
            return
        request.after_number = page.next_after_number


def _selection(since: str | None, state: str | None, currency: str) -> dict[str, Any]:
    from kibubu_client.callbacks import STATES

    since_ns = clock_of(currency).timestamp_ns(moment_of("--since", since)) if since else 0
    return {"since_time_ns": since_ns, "state": STATES[state] if state else None}


def _fields(delivery: pb.Delivery) -> dict[str, Any]:
    return fields_of(delivery) | {"last_attempt": _attempt_fields(delivery.last_attempt)}


def _attempt_fields(attempt: pb.Attempt) -> dict[str, Any]:
    return fields_of(attempt) | {name: getattr(attempt, name).decode(errors="replace") for name in ("body", "answer")}


def _line(delivery: pb.Delivery, currency: str) -> str:
    from kibubu_client.callbacks import STATE_NAMES

    state, last = STATE_NAMES.get(delivery.state, "unknown"), delivery.last_attempt
    head = f"{delivery.number:>6}  {_time(delivery.queue_time_ns, currency)}  {state:<12}"
    return _printable(f"{head}  {delivery.event.id}  {delivery.event.url}  {last.status or last.error}").rstrip()


def _time(time_ns: int, currency: str) -> str:
    return f"{clock_of(currency).local(time_ns):%Y-%m-%d %H:%M:%S}"


def _printable(text: str) -> str:
    """Escape unprintable characters, so that a receiver's response cannot control the operator's terminal."""
    return "".join(letter if letter.isprintable() else repr(letter)[1:-1] for letter in text)
