"""Defines `kibubu api callback` and `listen`, which manage a business's webhooks and receive them on this machine."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.lazy import callbacks_pb2, calls, credentials, demo, sandbox
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as, moment_of
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout
from cluster.output import escaped, fields_of, local_time
from kibubu_client.country_clock import clock_of
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import progress
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import LOOPBACK, Layout
from kibubu_shared.admin.vocabulary import DELIVERY_STATES, SANDBOX_BUSINESS

if TYPE_CHECKING:
    _Paged = callbacks_pb2.ListDeliveriesRequest | callbacks_pb2.ResendDeliveriesRequest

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
    count = 0
    output.result(deliveries=[])
    with _calls(person, business) as call:
        for page in _pages(call, callbacks_pb2.ListDeliveriesRequest(**_selection(since, state, currency))):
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
    with _calls(person, business) as call:
        found = call(callbacks_pb2.GetDeliveryRequest(number=number))
    attempts = [_attempt_fields(one) for one in found.attempts]
    output.result(_line(found.delivery, currency), delivery=_fields(found.delivery), attempts=attempts)
    if found.delivery.due_time_ns:
        output.result(f"next attempt at {local_time(found.delivery.due_time_ns, currency)}")
    for attempt in found.attempts:
        answer = f"{attempt.status} {attempt.answer.decode(errors='replace')}" if attempt.status else attempt.error
        output.result(escaped(f"{local_time(attempt.send_time_ns, currency)}  {attempt.method} {attempt.url}"))
        output.result(escaped(f"  sent: {attempt.body.decode(errors='replace')}"))
        output.result(escaped(f"  after {attempt.duration_ms} ms: {answer}"))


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
    if bool(number) == bool(since) or (number and state):
        raise click.ClickException("give either a delivery's number, or --since (optionally with --state)")
    with _calls(person, business) as call:
        if since:
            plan = f"This resends all {state or 'earlier'} callbacks of {business} since {since}."
            confirm_at_terminal(plan, yes=yes)
        pages = _pages(call, callbacks_pb2.ResendDeliveriesRequest(number=number, **_selection(since, state, currency)))
        queued = sum(page.count for page in pages)
    output.result(f"{queued} queued", queued=queued)


@callback.command("switch-on")
@_BUSINESS
@click.argument("url")
@AS
def switch_on(business: str, url: str, person: str) -> None:
    """Re-enable a callback URL that answered 410 Gone."""
    with _calls(person, business) as call:
        call(callbacks_pb2.SwitchAddressOnRequest(url=url))
    text = "The URL is enabled. To send the callbacks that it missed, run `resend --since MOMENT --state switched_off`."
    output.result(text, business=business, url=url)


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
    if overlap_hours is not None and not rotate:
        raise click.ClickException("--overlap-hours: only with --rotate")
    overlap_s = overlap_hours and overlap_hours * 3_600
    change = callbacks_pb2.ChangeSigningSecretRequest(request_id=os.urandom(16), overlap_s=overlap_s)
    with _calls(person, business) as call:
        if rotate:
            hours = 24 if overlap_hours is None else overlap_hours
            plan = f"This gives {business} a new signing secret; the old one expires in {hours} h."
            confirm_at_terminal(plan, yes=yes)
        for one in call(change if rotate else callbacks_pb2.GetSigningSecretsRequest()).secrets:
            until = f"  until {local_time(one.expire_time_ns, currency)}" if one.expire_time_ns else ""
            output.item("secrets", one.secret + until, one)


@contextmanager
def _calls(person: str, business: str) -> Iterator[_Call]:

    def call(request: Any) -> Any:
        request.business = business
        response = calls.ask_leader(caller, request)
        if response.HasField("refusal"):
            raise KibubuError(f"{response.refusal.field}: {response.refusal.sentence}")
        return response

    with caller_as(person) as caller:
        credentials.require_business(caller, business)
        yield call


def _pages(call: _Call, request: _Paged) -> Iterator[Any]:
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


def _fields(delivery: callbacks_pb2.Delivery) -> dict[str, Any]:
    return fields_of(delivery) | {"last_attempt": _attempt_fields(delivery.last_attempt)}


def _attempt_fields(attempt: callbacks_pb2.Attempt) -> dict[str, Any]:
    return fields_of(attempt) | {name: getattr(attempt, name).decode(errors="replace") for name in ("body", "answer")}


def _line(delivery: callbacks_pb2.Delivery, currency: str) -> str:
    from kibubu_client.callbacks import STATE_NAMES

    state, last = STATE_NAMES.get(delivery.state, "unknown"), delivery.last_attempt
    head = f"{delivery.number:>6}  {local_time(delivery.queue_time_ns, currency)}  {state:<12}"
    return escaped(f"{head}  {delivery.event.id}  {delivery.event.url}  {last.status or last.error}").rstrip()


def line_to_paste(layout: Layout) -> str:
    """Return a shell command that asks the first demo customer for a small amount and then shows the callback."""
    push = {
        "BusinessShortCode": sandbox.PAYBILL, "Amount": demo.local_units(150),
        "PhoneNumber": demo.local_phone(demo.CUSTOMERS[0].value),
        "AccountReference": "order-1", "CallBackURL": f"http://{LOOPBACK}:{layout.listener_port}/paid",
    }  # fmt: skip
    return (
        f"curl -sS http://{layout.api_edge_address}/mpesa/stkpush/v1/processrequest -H 'X-API-Key: {sandbox.SECRET}' "
        f"-H \"Idempotency-Key: $(date +%s)\" -w '\\n' -d '{json.dumps(push)}' && {command_name()} api listen --once"
    )


@click.command(short_help="Receive callbacks here and check their signatures.")
@click.option(
    "--port", type=click.IntRange(1, 65_535), help="The port on 127.0.0.1 to listen on; 7185 with the default ports."
)
@click.option(
    "--business", default=SANDBOX_BUSINESS, show_default=True, help="The business whose secrets sign the callbacks."
)
@click.option("--once", is_flag=True, help="Exit after the first callback with a valid signature.")
@AS
def listen(port: int | None, business: str, person: str, *, once: bool) -> None:
    """Receive callbacks on this machine, check their signatures and show them."""
    from cluster.operations.callback_listener import Listener

    output.begin_stream()
    with caller_as(person) as caller:
        port, read_secrets = port or existing_layout().listener_port, partial(_signing_secrets, caller, business)
        try:
            listener = Listener(port, read_secrets)
        except OSError as error:
            raise click.ClickException(f"--port: cannot listen on {port}: {error.strerror}") from error
        with listener, contextlib.suppress(KeyboardInterrupt):
            read_secrets()
            click.echo(f"waiting for callbacks at http://{LOOPBACK}:{port}/")
            with progress.paused():
                while not (once and listener.verified):
                    listener.handle_request()


def accepted(answer: Any) -> Any:
    """Return an answer of the business API, unless it is a refusal."""
    if answer.HasField("refusal"):
        raise click.ClickException(answer.refusal.sentence)
    return answer


def _signing_secrets(caller: calls.Caller, business: str) -> list[str]:
    answer = accepted(calls.ask_leader(caller, callbacks_pb2.GetSigningSecretsRequest(business=business)))
    return [one.secret for one in answer.secrets]
