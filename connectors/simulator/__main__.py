"""Run the simulator of airtime providers: `python -m connectors.simulator --config FILE`.

It listens only on loopback, keeps its top-ups in memory, and delivers no real airtime.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from yarl import URL

from connectors.adapter import text_secret
from connectors.provider_http import ProviderError, ProviderHttp, Request
from connectors.serving import serving
from connectors.simulator.host import NOTICE, Provider, host_app
from connectors.simulator.providers import Simulator
from kibubu_process.addresses import is_loopback
from kibubu_process.config import ConfigError, Table, reading
from kibubu_process.settings import Address, FilePath, Listen, host_and_port
from kibubu_process.start import begin, refuse, until_stopped

STEP_S = 2.0
_log = logging.getLogger("kibubu.simulator")


class SimulatorListen(Listen, frozen=True):
    http: Annotated[Address, "The loopback address that serves the providers' APIs."]


class SimulatorFile(Table, frozen=True):
    listen: SimulatorListen
    connector: Annotated[Address, "The connector's `listen.callbacks` address, on loopback."]
    secret_file: Annotated[FilePath, "The file with the API key and client secret that the simulator accepts."]


@dataclass(frozen=True, slots=True)
class SimulatorConfig:
    metrics_address: tuple[str, int]
    file: SimulatorFile


def load_config(path: Path) -> SimulatorConfig:
    with reading(path, SimulatorFile) as file:
        for key, address in (("listen.http", file.listen.http), ("connector", file.connector)):
            if not is_loopback(host_and_port(address)[0]):
                raise ConfigError(f"{key}: must be a loopback address, is {address!r}")
        return SimulatorConfig(host_and_port(file.listen.metrics), file)


async def serve(file: SimulatorFile, secret: str) -> None:
    url = URL(f"http://{file.connector}/callbacks")
    http = ProviderHttp(url, timeout_s=STEP_S)

    async def post_callback(provider: str, body: bytes) -> None:
        try:
            await http.call(Request("POST", url / provider, {}, body))
        except ProviderError as error:
            _log.info("a callback was lost: %s", error)

    providers: list[Provider] = [Simulator(secret, post_callback)]
    try:
        async with serving(host_app(providers), host_and_port(file.listen.http)):
            _log.warning(NOTICE)
            while True:
                await asyncio.sleep(STEP_S)
                await asyncio.gather(*(provider.advance() for provider in providers))
    finally:
        for provider in providers:
            await provider.close()
        await http.close()


def main() -> int:
    config, _ = begin("simulator", "python -m connectors.simulator", __doc__, load_config)
    try:
        asyncio.run(until_stopped(serve(config.file, text_secret(config.file.secret_file, "secret_file"))))
    except (ConfigError, OSError) as error:
        refuse("simulator", error)
    return 0


if __name__ == "__main__":
    sys.exit(main())
