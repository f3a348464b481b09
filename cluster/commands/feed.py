"""Defines `kibubu feed`, which prints the change feed, one event per line."""

from __future__ import annotations

import contextlib
import functools
import json
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.feed_publish import certificate, publish
from cluster.commands.shared_options import usual_caller
from cluster.environment import existing_layout
from cluster.json_fields import fields_of
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin import progress

if TYPE_CHECKING:
    from kibubu.feed.v1.feed_pb2 import Event

NAMES_CACHED_MAX = 10_000
_NameOf = Callable[[int], str] | None


@click.group(invoke_without_command=True)
@click.option(
    "--from",
    "position",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    help="The first log position to print.",
)
@click.option("--follow", is_flag=True, help="Keep printing new events until Ctrl-C.")
@click.option(
    "--payments/--transfers",
    "payments",
    default=True,
    show_default=True,
    help="Print payments, or the ledger's transfers.",
)
@click.option(
    "--names/--no-names", default=None, help="Add each transfer's kind and parties. This is the default on a terminal."
)
def feed(position: int, *, follow: bool, payments: bool, names: bool | None) -> None:
    """Print the change feed as JSON lines.

    Each committed event is printed once, in order. To send the events to a message broker, use `kibubu feed publish`.
    """
    context = click.get_current_context()
    if context.invoked_subcommand is None:
        _print(position, follow=follow, payments=payments, names=names)
    elif (position, follow, payments, names) != (1, False, True, None):
        raise click.UsageError(f"options of `{context.invoked_subcommand}` must come after it")


feed.add_command(certificate)
feed.add_command(publish)


def _print(position: int, *, follow: bool, payments: bool, names: bool | None) -> None:
    import asyncio

    from kibubu_client import KibubuError
    from kibubu_shared.admin.reports import display_names

    output.begin_stream()
    if names is None:
        names = sys.stdout.isatty() and not output.is_json()
    with usual_caller(KibubuError) as caller, contextlib.suppress(KeyboardInterrupt):

        @functools.lru_cache(NAMES_CACHED_MAX)
        def name_of(number: int) -> str:
            return display_names.party_text(display_names.accounts_numbered(caller, [number])[number])

        with progress.paused() if follow else contextlib.nullcontext():
            asyncio.run(_print_feed(position, name_of if names else None, follow=follow, payments=payments))


async def _print_feed(position: int, name_of: _NameOf, *, follow: bool, payments: bool) -> None:
    from google.protobuf.json_format import MessageToDict

    from cluster.clients import operator_client

    async with operator_client(existing_layout()) as client:
        async for event in client.feed(position, payments=payments, transfers=not payments, only_stored=not follow):
            names = _names(event, name_of)
            if output.is_json():
                output.event(**{name: one for name, one in fields_of(event).items() if one is not None}, **names)
            else:
                output.event(json.dumps(MessageToDict(event, preserving_proto_field_name=True) | names))


def _names(event: Event, name_of: _NameOf) -> dict[str, str]:
    """Return the kind, parties and currency of a transfer event. A payment event already includes its names."""
    from kibubu_shared.admin.reports import display_names

    if name_of is None or not event.HasField("transfer"):
        return {}
    transfer = event.transfer.transfer
    return {
        "kind": display_names.kind_of(transfer),
        "from": name_of(transfer.debit_account),
        "to": name_of(transfer.credit_account),
        "currency": currency_of_ledger(transfer.ledger).letters,
    }
