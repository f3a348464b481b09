"""Fetch a partner's statement as CSV: `python -m connectors.statement --config FILE PARTNER CURRENCY OUTPUT`.

`kibubu rails reconcile` imports the file. Days end at midnight in the currency's country.
"""

from __future__ import annotations

import argparse
import asyncio
import csv
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import date, timedelta
from pathlib import Path

from connectors.adapter import PartnerConfig, StatementLine
from connectors.config import load_config
from connectors.partner import without_leader
from connectors.provider_http import ProviderError
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.process.config import ConfigError


async def fetch(name: str, config: PartnerConfig, currency: str, days: tuple[date, date], output: Path) -> int:
    """Write the whole statement or nothing, and return its number of lines. Raises a ProviderError or an OSError."""
    partial, count = output.with_name(f"{output.name}.partial"), 0
    try:
        async with without_leader(name, config) as adapter:
            with partial.open("w", encoding="utf-8", newline="") as file:
                (writer := csv.writer(file)).writerow(StatementLine._fields)
                async for line in adapter.statement(currency, *days):
                    writer.writerow(line)
                    count += 1
        partial.replace(output)
    finally:
        partial.unlink(missing_ok=True)
    return count


def _day(text: str) -> date:
    with suppress(ValueError):
        if 2000 <= (day := date.fromisoformat(text)).year < 2200:
            return day
    raise argparse.ArgumentTypeError("must be a date in the form YYYY-MM-DD")


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m connectors.statement", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the connector's TOML configuration file")
    parser.add_argument("--first-day", type=_day, help="YYYY-MM-DD; the default is the last day")
    parser.add_argument("--last-day", type=_day, help="YYYY-MM-DD; the default is yesterday")
    parser.add_argument("partner", help="the partner's name in that file")
    parser.add_argument("currency", choices=CURRENCIES, metavar="currency", help="the currency of the payments")
    parser.add_argument("output", type=Path, help="the CSV file to write or replace")
    given = parser.parse_args(arguments)
    last = given.last_day or clock_of(given.currency).date_of(time.time_ns()) - timedelta(days=1)
    if (first := given.first_day or last) > last:
        parser.error(f"--first-day: must not be after --last-day, which is {last}")
    if given.output.exists() and not given.output.is_file():
        parser.error("output: must be a regular file")
    try:
        if given.partner not in (partners := load_config(given.config).partners):
            parser.error(f"partner: must be one of {', '.join(partners)}")
        count = asyncio.run(fetch(given.partner, partners[given.partner], given.currency, (first, last), given.output))
    except ConfigError as error:
        parser.error(str(error))
    except (ProviderError, OSError) as error:
        sys.stderr.write(f"No statement was written: {error}.\n")
        return 1
    sys.stdout.write(f"Wrote {given.output}. Payments from {first} to {last}: {count}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
