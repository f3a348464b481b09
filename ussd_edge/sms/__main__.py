"""Run the SMS outbox: `python -m ussd_edge.sms --config FILE`.

SIGTERM stops it, and unsent messages are sent after the next start.
"""

from __future__ import annotations

import contextlib
import resource
import sqlite3
import sys
from functools import partial

import uvloop

from kibubu_client import Client, InvalidRequestError
from kibubu_client.tls_source import source_of
from kibubu_shared.process.start import begin, refuse, until_stopped
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.config import SmsConfig, load_config
from ussd_edge.sms.metrics import Metrics, SmsOutcomeLog
from ussd_edge.sms.outbox import Outbox
from ussd_edge.sms.standby import Lease, Standby, run_shards
from ussd_edge.sms.store import OutboxStore, OutboxStoreError


async def serve(config: SmsConfig, store: OutboxStore, metrics: Metrics) -> None:
    """Run the outbox. Once its state file has used leases it always does, because only the log has others' progress."""
    await (_serve_with_leases if config.standby or store.is_one_of_several else _serve_alone)(config, store, metrics)


async def _serve_alone(config: SmsConfig, store: OutboxStore, metrics: Metrics) -> None:
    gateway = config.make_gateway(metrics.count_report)
    async with Client(config.nodes, config.tls) as client:
        outbox = Outbox(client, store, gateway, load_sentences(), config.settings, metrics)
        try:
            await until_stopped(outbox.run())
        finally:
            await gateway.close()


async def _serve_with_leases(config: SmsConfig, store: OutboxStore, metrics: Metrics) -> None:
    make_gateway = partial(config.make_gateway, metrics.count_report)
    async with Client(config.nodes, config.tls) as client:
        standby = partial(
            Standby, client, make_gateway=make_gateway, words_of=load_sentences(), settings=config.settings,
            metrics=metrics, is_alone=not config.standby,
        )  # fmt: skip
        await until_stopped(run_shards(config.shards, config.book_file, store, partial(Lease, client), standby))


def _prepare_for_load() -> None:
    """Raise the open-file limit, because each of thousands of messages in flight may have its own connection."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):  # macOS reports a maximum that it does not grant
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))


def main() -> int:
    text_log = SmsOutcomeLog()
    config, registry = begin(
        "sms", "python -m ussd_edge.sms", __doc__, load_config, lambda config: source_of(config.tls),
        options={"start": ("--from", "where in the feed a new outbox starts; overrides `start` in the configuration")},
        pages={"/texts": text_log.page},
    )  # fmt: skip
    try:
        store = OutboxStore(config.book_file)
    except OutboxStoreError as error:
        refuse("sms", error)
    text_log.open(config.book_file.with_suffix(".texts"))
    failed: BaseException | None = None
    _prepare_for_load()
    try:
        metrics = Metrics(registry, text_log, config.shards)
        uvloop.run(serve(config, store, metrics))
    except* (InvalidRequestError, OutboxStoreError, sqlite3.Error, OSError) as errors:
        failed = errors
        while isinstance(failed, BaseExceptionGroup):
            failed = failed.exceptions[0]
    finally:
        store.close()
        text_log.close()
    if failed is not None:
        refuse("sms", failed)
    return 0


if __name__ == "__main__":
    sys.exit(main())
