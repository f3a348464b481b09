"""Defines `kibubu feed`, which prints the change feed, one event per line, or publishes it to a message broker."""

from __future__ import annotations

import contextlib
import functools
import json
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.certificate import issue
from cluster.commands.lazy import books, calls, certificates
from cluster.commands.shared_options import EXISTING_FILE, FILE, cluster_errors, number_option, usual_caller
from cluster.environment import existing_layout
from cluster.errors import CommandError
from cluster.output import fields_of
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin import progress
from kibubu_shared.admin.layout import Layout

if TYPE_CHECKING:
    from kibubu.feed.v1.feed_pb2 import Event
    from prometheus_client import CollectorRegistry

    from cluster.publishing.broker import Broker, Connection, Outage
    from cluster.publishing.publisher import PublisherMetrics, Task
    from kibubu_client import TlsFiles


_SERVER = re.compile(r"(?:[0-9A-Za-z_.-]+|\[[0-9A-Fa-f:]+\]):([0-9]{1,5})")
_TOPIC = re.compile(r"(?=.{1,200}\Z)[0-9A-Za-z_-]+(\.[0-9A-Za-z_-]+)*")
_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,19}")
_AUDITOR = "auditor"
NAMES_CACHED_MAX = 10_000
_NameOf = Callable[[int], str] | None


def _checked_name(context: click.Context, parameter: click.Parameter, name: str | None) -> str | None:
    if name is not None and not _NAME.fullmatch(name):
        raise click.BadParameter("must be 1 to 20 lowercase letters, digits and -")
    return name


@click.command(short_help="Issue or renew a read-only certificate for the feed.")
@click.argument("name", callback=_checked_name)
def certificate(name: str) -> None:
    """Issue the certificate auditor/NAME, which can read the change feed and cannot change anything.

    An existing one is renewed if it expires soon. This needs the CA's key.
    """
    text, fields = issue(_AUDITOR, name)
    output.result(text, **fields)


@click.command()
@click.option("--kafka", metavar="HOST:PORT,...", help="Publish to these Kafka brokers.")
@click.option("--nats", metavar="HOST:PORT,...", help="Publish to these NATS servers, which must have a stream.")
@click.option(
    "--topic", default="kibubu.events", show_default=True, help="The Kafka topic, or the prefix of the NATS subjects."
)
@click.option(
    "--state", "state_file", required=True, type=FILE,
    help="The file in which the publisher keeps its place in the feed.",
)  # fmt: skip
@click.option(
    "--from", "first_position", type=click.IntRange(1, 1 << 46), default=1,
    help="The first log position, if the state file is new. The default is the beginning.",
)  # fmt: skip
@click.option("--transfers", is_flag=True, help="Publish the ledger's transfers as well as payments.")
@click.option(
    "--personal-data", is_flag=True, help="Add names, phone numbers and references. Erasure cannot reach a broker."
)
@click.option("--once", is_flag=True, help="Exit at the end of the log instead of waiting for new events.")
@click.option(
    "--auditor", metavar="NAME", callback=_checked_name,
    help="Read with the certificate from `kibubu feed certificate NAME` instead of an operator's.",
)  # fmt: skip
@click.option("--metrics", "metrics_address", metavar="HOST:PORT", help="Serve Prometheus metrics at this address.")
@click.option("--tls", is_flag=True, help="Connect with TLS. The next three options imply it.")
@click.option(
    "--ca-file", type=EXISTING_FILE, help="The broker's certificate authority, if the system does not trust it."
)
@click.option("--cert-file", type=EXISTING_FILE, help="The client certificate, if the broker requires one.")
@click.option("--key-file", type=EXISTING_FILE, help="The private key of the client certificate.")
@click.option("--user", default="", help="The user name at the broker.")
@click.option(
    "--password-file", type=EXISTING_FILE, help="The file with the password or, without --user, a NATS token."
)
@click.option(
    "--sasl-mechanism", type=click.Choice(["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"]), default="SCRAM-SHA-512",
    show_default=True, help="How Kafka checks the password.",
)  # fmt: skip
def publish(
    state_file: Path, first_position: int, auditor: str | None, metrics_address: str | None, *, transfers: bool,
    personal_data: bool, once: bool, **broker_options: Any,
) -> None:  # fmt: skip
    """Copy the change feed to Kafka or NATS JetStream.

    Events are CloudEvents, ordered for each account and delivered at least once. After a stop or a crash, run the same
    command to continue. While the broker or the cluster is down, the command waits.
    """
    import asyncio

    from prometheus_client import CollectorRegistry

    from cluster.publishing.broker import Outage, PublishingError
    from cluster.publishing.publisher import PublisherMetrics, Task
    from kibubu_shared.process.config import ConfigError
    from kibubu_shared.process.logs import begin_log

    with cluster_errors(PublishingError, ConfigError), contextlib.suppress(KeyboardInterrupt):
        layout = existing_layout()
        kind, connection = _connection(**broker_options)
        task = Task(state_file, f"{kind}:{connection.topic}", first_position, transfers, personal_data, once)
        begin_log("publisher", as_json=output.is_json())
        tls, metrics = _own_certificate(layout, auditor), PublisherMetrics(registry := CollectorRegistry())
        if metrics_address is not None:
            _serve_metrics(metrics_address, tls, registry)
        broker = _broker(kind, connection, Outage(metrics.broker_errors.inc))
        with progress.paused():
            count = asyncio.run(_publish(layout, tls, broker, task, metrics))
        output.result(f"Published {count:,} messages.", published=count)


def _own_certificate(layout: Layout, auditor: str | None) -> TlsFiles:
    from kibubu_client import TlsFiles

    paths = certificates.tls_paths(layout.certificates, _AUDITOR, auditor) if auditor else calls.operator_tls(layout)
    if auditor and (missing := [path for path in (paths.cert, paths.key) if not path.exists()]):
        raise CommandError(f"--auditor: {missing[0]} is missing; `kibubu feed certificate {auditor}` creates it")
    return TlsFiles(paths.ca, paths.cert, paths.key)


def _serve_metrics(address: str, tls: TlsFiles, registry: CollectorRegistry) -> None:
    from kibubu_client.tls_source import source_of
    from kibubu_shared.process.certificates import note_certificate
    from kibubu_shared.process.start import serve_metrics

    if not _is_address(address):
        raise click.UsageError("--metrics: must be HOST:PORT")
    note_certificate(source_of(tls), registry)
    host, _, port = address.rpartition(":")
    try:
        serve_metrics((host.strip("[]"), int(port)), registry)
    except OSError as error:
        raise CommandError(f"--metrics: cannot listen on {address}: {error.strerror}") from error


def _is_address(text: str) -> bool:
    found = _SERVER.fullmatch(text)
    return found is not None and 0 < int(found[1]) < 1 << 16


def _connection(
    kafka: str | None, nats: str | None, topic: str, tls: bool, ca_file: Path | None, cert_file: Path | None,
    key_file: Path | None, user: str, password_file: Path | None, sasl_mechanism: str,
) -> tuple[str, Connection]:  # fmt: skip
    """Return the kind of broker and the checked options. Raises UsageError and ConfigError."""
    from cluster.publishing.broker import Connection
    from kibubu_shared.process.settings import secret_in

    if (kafka is None) == (nats is None):
        raise click.UsageError("use exactly one of --kafka and --nats")
    kind, servers = "nats" if kafka is None else "kafka", [one.strip() for one in (kafka or nats or "").split(",")]
    if not all(map(_is_address, servers)):
        raise click.UsageError(f"--{kind}: must be HOST:PORT, or several with commas between them")
    if not _TOPIC.fullmatch(topic):
        raise click.UsageError("--topic: must be at most 200 letters, digits, - and _, with single dots between them")
    if key_file and not cert_file:
        raise click.UsageError("--key-file: needs --cert-file")
    if user and not password_file:
        raise click.UsageError("--user: needs --password-file")
    if password_file and not user and kind == "kafka":
        raise click.UsageError("--password-file: Kafka also needs --user")
    password = secret_in(password_file, "--password-file").decode(errors="replace")
    uses_tls = bool(tls or ca_file or cert_file)
    if password and not uses_tls:
        click.echo("Warning: without --tls, the password and the events are sent unencrypted.", err=True)
    return kind, Connection(
        servers, topic, uses_tls, ca_file, cert_file, key_file or cert_file, user, password, sasl_mechanism
    )


def _broker(kind: str, connection: Connection, outage: Outage) -> Broker:
    if kind == "kafka":
        from cluster.publishing.kafka import KafkaBroker

        return KafkaBroker(connection, outage)
    from cluster.publishing.jetstream import JetStreamBroker

    return JetStreamBroker(connection, outage)


async def _publish(layout: Layout, tls: TlsFiles, broker: Broker, task: Task, metrics: PublisherMetrics) -> int:
    from cluster.publishing.publisher import Publisher
    from kibubu_client import Client

    try:
        async with Client(layout.api_addresses, tls) as client:
            publisher = Publisher(client, broker, task, metrics)
            await publisher.run()
            return publisher.published
    finally:
        await broker.close()


@click.group(invoke_without_command=True, commands=[certificate, publish])
@number_option("--from", "position", within=(1, None), default=1, help="The first log position to print.")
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


def _print(position: int, *, follow: bool, payments: bool, names: bool | None) -> None:
    import asyncio

    output.begin_stream()
    if names is None:
        names = sys.stdout.isatty() and not output.is_json()
    with usual_caller() as caller, contextlib.suppress(KeyboardInterrupt):

        @functools.lru_cache(NAMES_CACHED_MAX)
        def name_of(number: int) -> str:
            return books.party_text(books.accounts_numbered(caller, [number])[number])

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
    if name_of is None or not event.HasField("transfer"):
        return {}
    transfer = event.transfer.transfer
    return {
        "kind": books.kind_of(transfer),
        "from": name_of(transfer.debit_account),
        "to": name_of(transfer.credit_account),
        "currency": currency_of_ledger(transfer.ledger).letters,
    }
