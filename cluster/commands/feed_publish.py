"""Defines `kibubu feed publish`, which copies the change feed to a message broker."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.shared_options import cluster_errors
from cluster.environment import existing_layout
from kibubu_admin import progress

if TYPE_CHECKING:
    from cluster.publishing.broker import Broker, Connection
    from cluster.publishing.publisher import Task
    from kibubu_admin.layout import Layout

_SERVER = re.compile(r"(?:[0-9A-Za-z_.-]+|\[[0-9A-Fa-f:]+\]):([0-9]{1,5})")
_TOPIC = re.compile(r"(?=.{1,200}\Z)[0-9A-Za-z_-]+(\.[0-9A-Za-z_-]+)*")
_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.command()
@click.option("--kafka", metavar="HOST:PORT,...", help="Publish to these Kafka brokers.")
@click.option("--nats", metavar="HOST:PORT,...", help="Publish to these NATS servers, which must have a stream.")
@click.option(
    "--topic", default="kibubu.events", show_default=True, help="The Kafka topic, or the prefix of the NATS subjects."
)
@click.option(
    "--state", "state_file", required=True, type=click.Path(dir_okay=False, path_type=Path),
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
@click.option("--tls", is_flag=True, help="Connect with TLS. The next three options imply it.")
@click.option("--ca-file", type=_FILE, help="The broker's certificate authority, if the system does not trust it.")
@click.option("--cert-file", type=_FILE, help="The client certificate, if the broker requires one.")
@click.option("--key-file", type=_FILE, help="The private key of the client certificate.")
@click.option("--user", default="", help="The user name at the broker.")
@click.option("--password-file", type=_FILE, help="The file with the password or, without --user, a NATS token.")
@click.option(
    "--sasl-mechanism", type=click.Choice(["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"]), default="SCRAM-SHA-512",
    show_default=True, help="How Kafka checks the password.",
)  # fmt: skip
def publish(
    state_file: Path, first_position: int, *, transfers: bool, personal_data: bool, once: bool, **broker_options: Any
) -> None:
    """Copy the change feed to Kafka or NATS JetStream.

    Events are CloudEvents, ordered for each account and delivered at least once. After a stop or a crash, run the same
    command to continue. While the broker or the cluster is down, the command waits.
    """
    import asyncio

    from cluster.publishing.broker import PublishingError
    from cluster.publishing.publisher import Task
    from kibubu_client import KibubuError
    from kibubu_process.config import ConfigError
    from kibubu_process.logs import begin_log

    with cluster_errors(KibubuError, PublishingError, ConfigError), contextlib.suppress(KeyboardInterrupt):
        layout = existing_layout()
        kind, connection = _connection(**broker_options)
        task = Task(state_file, f"{kind}:{connection.topic}", first_position, transfers, personal_data, once)
        begin_log("publisher", as_json=output.is_json())
        with progress.paused():
            count = asyncio.run(_publish(layout, _broker(kind, connection), task))
        output.result(f"Published {count:,} messages.", published=count)


def _connection(
    kafka: str | None, nats: str | None, topic: str, tls: bool, ca_file: Path | None, cert_file: Path | None,
    key_file: Path | None, user: str, password_file: Path | None, sasl_mechanism: str,
) -> tuple[str, Connection]:  # fmt: skip
    """Return the kind of broker and the checked options. Raises UsageError and ConfigError."""
    from cluster.publishing.broker import Connection
    from kibubu_process.settings import secret_in

    if (kafka is None) == (nats is None):
        raise click.UsageError("use exactly one of --kafka and --nats")
    kind, servers = "nats" if kafka is None else "kafka", [one.strip() for one in (kafka or nats or "").split(",")]
    if not all((found := _SERVER.fullmatch(one)) and 0 < int(found[1]) < 1 << 16 for one in servers):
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


def _broker(kind: str, connection: Connection) -> Broker:
    if kind == "kafka":
        from cluster.publishing.kafka import KafkaBroker

        return KafkaBroker(connection)
    from cluster.publishing.jetstream import JetStreamBroker

    return JetStreamBroker(connection)


async def _publish(layout: Layout, broker: Broker, task: Task) -> int:
    from cluster.clients import operator_client
    from cluster.publishing.publisher import Publisher

    try:
        async with operator_client(layout) as client:
            publisher = Publisher(client, broker, task)
            await publisher.run()
            return publisher.published
    finally:
        await broker.close()
