"""`python -m ussd_edge.sms --config FILE`: the outbox. SIGTERM ends it; whatever was under way is sent by the next."""

from __future__ import annotations

import asyncio
import sqlite3
import sys
from functools import partial

from kibubu_client import Client, InvalidRequestError
from kibubu_client.tls_source import source_of
from kibubu_process.start import begin, refuse, until_stopped
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.config import SmsConfig, load_config
from ussd_edge.sms.lease import Lease
from ussd_edge.sms.metrics import Metrics
from ussd_edge.sms.outbox import Outbox
from ussd_edge.sms.standby import Standby
from ussd_edge.sms.store import OutboxStore, OutboxStoreError
from ussd_edge.sms.text_log import TextLog


async def serve(config: SmsConfig, store: OutboxStore, metrics: Metrics) -> None:
    gateway = config.make_gateway(metrics.count_report)
    async with Client(config.nodes, config.tls) as client:
        outbox = Outbox(client, store, gateway, load_sentences(), config.settings, metrics)
        try:
            await until_stopped(outbox.run())
        finally:
            await gateway.close()


async def serve_in_turn(config: SmsConfig, store: OutboxStore, metrics: Metrics) -> None:
    make_gateway = partial(config.make_gateway, metrics.count_report)
    async with Client(config.nodes, config.tls) as client:
        standby = Standby(client, Lease(client), store, make_gateway, load_sentences(), config.settings, metrics)
        await until_stopped(standby.run())


def main() -> int:
    text_log = TextLog()
    config, registry = begin(
        "sms", "python -m ussd_edge.sms", __doc__, load_config, lambda config: source_of(config.tls),
        options={"start": ("--from", "where a new outbox begins, instead of the file's `start`")},
        pages={"/texts": text_log.page},
    )  # fmt: skip
    try:
        store = OutboxStore(config.book_file)
    except OutboxStoreError as error:
        refuse("sms", error)
    text_log.open(config.book_file.with_suffix(".texts"))
    failed: BaseException | None = None
    try:
        asyncio.run((serve_in_turn if config.standby else serve)(config, store, Metrics(registry, text_log)))
    except* (InvalidRequestError, sqlite3.Error, OSError) as errors:
        failed = errors
        while isinstance(failed, BaseExceptionGroup):
            failed = failed.exceptions[0]
    finally:
        store.close()
    if failed is not None:
        refuse("sms", failed)
    return 0


if __name__ == "__main__":
    sys.exit(main())
