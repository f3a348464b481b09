"""Register phone numbers with a switch: `python -m connectors.register --config FILE PARTNER CURRENCY < NUMBERS`.

NUMBERS has one phone number on each line. The switch sends its results to the running connector, which logs them.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path

from connectors.adapter import PartnerConfig
from connectors.config import load_config
from connectors.partner import without_leader
from connectors.provider_http import ProviderError
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import normalised
from kibubu_shared.process.config import ConfigError

NUMBERS_MAX = 400  # in one request, so that its callback fits into the listener's limit


def numbers_in(lines: Iterable[str], currency: str) -> list[str]:
    """Return each number once, with its country code. Raises ValueError."""
    numbers: dict[str, None] = {}
    for position, line in enumerate(lines, 1):
        if text := line.strip():
            if not (msisdn := normalised(text, currency)):
                raise ValueError(f"line {position}: must be a mobile number")
            numbers[msisdn] = None
    return [*numbers]


async def register(name: str, config: PartnerConfig, numbers: Sequence[str], currency: str) -> None:
    """Send the numbers, and print a line for each request. Raises a ProviderError."""
    async with without_leader(name, config) as adapter:
        for start in range(0, len(numbers), NUMBERS_MAX):
            batch = numbers[start : start + NUMBERS_MAX]
            request_id = await adapter.register(batch, currency)
            sys.stdout.write(f"{name} has accepted the request {request_id} with {len(batch)} numbers\n")


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m connectors.register", description=__doc__)
    parser.add_argument("--config", type=Path, required=True, help="the connector's TOML configuration file")
    parser.add_argument("partner", help="the switch's name in that file")
    parser.add_argument(
        "currency", choices=CURRENCIES, metavar="currency", help="the currency of the customers' accounts"
    )
    given = parser.parse_args(arguments)
    try:
        partners, numbers = load_config(given.config).partners, numbers_in(sys.stdin, given.currency)
        if given.partner not in partners:
            raise ValueError(f"partner: must be one of {', '.join(partners)}")
    except (ConfigError, ValueError) as error:
        parser.error(str(error))
    try:
        asyncio.run(register(given.partner, partners[given.partner], numbers, given.currency))
    except ProviderError as error:
        sys.stderr.write(f"Not all numbers were registered: {error}. Run the command again.\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
