"""Run the compliance worker: `python -m console.compliance FILE`, where FILE is the console's configuration.

The console starts this process. It ends when its standard input is closed, and so never outlives the console.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from sqlalchemy.exc import SQLAlchemyError

from console.compliance.monitoring.check import TransactionMonitoring
from console.compliance.sanctions.screening import Screening
from console.compliance.worker import Check, Worker
from console.config import ConsoleConfig, load_config
from console.records import Records
from kibubu_client.leader import LeaderCaller
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.observability import start_observability
from kibubu_shared.process.reloading import survive_sighup
from kibubu_shared.process.start import refuse, until_stopped
from kibubu_shared.process.tuning import freeze_startup_objects

CHECKS: Sequence[Callable[[Worker], Check]] = (TransactionMonitoring, Screening)
_NICENESS = 5  # on a busy host, the console's pages come first


def _stop_with_console() -> None:
    while os.read(sys.stdin.fileno(), 1_024):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


async def _work(config: ConsoleConfig, records: Records) -> None:
    leader = LeaderCaller(config.file.nodes, config.tls)
    try:
        await until_stopped(Worker(records, leader, CHECKS).run())
    finally:
        await leader.close()


def main(path: Path) -> None:
    survive_sighup()
    os.nice(_NICENESS)
    threading.Thread(target=_stop_with_console, daemon=True).start()
    try:
        start_observability("compliance", path)
        config = load_config(path)
        records = Records(config.place)
    except (ConfigError, OSError, SQLAlchemyError) as error:
        refuse("compliance", error)
    freeze_startup_objects()
    with closing(records):
        asyncio.run(_work(config, records))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(Path(sys.argv[1]))
