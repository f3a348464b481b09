"""Run the simulator of outside providers: `python -m connectors.simulator --config FILE`.

It listens only on loopback, keeps its orders in memory, delivers nothing and moves no real money.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Annotated

import uvloop
from yarl import URL

from connectors.adapter import OutboundTls, text_secret
from connectors.listeners import serving
from connectors.provider_http import Answer, NotSentError, ProviderError, ProviderHttp, Request
from connectors.simulator.airtime import Airtime
from connectors.simulator.bank import BANK, Bank
from connectors.simulator.bills import Bills
from connectors.simulator.network import NOTICE, Network, Provider, host_app
from connectors.simulator.wallets import Wallets, WalletsTable
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.serving_loop import ServingLoop
from kibubu_shared.process.settings import Address, FilePath, Listen, OperatorTable, host_and_port
from kibubu_shared.process.start import begin, refuse, until_stopped

STEP_S = 2.0
DISCOUNT_PERCENT = 2
BANK_TIMEOUT_S = 30.0
_log = logging.getLogger("kibubu.simulator")


class SimulatorListen(Listen, frozen=True):
    http: Annotated[Address, "The loopback address that serves the providers' APIs."]


class BankTable(Table, frozen=True, forbid_unknown_fields=True):
    connector: Annotated[Address, "The `inbound.listen` address of the connector's bank partner, on loopback."] = ""
    tls: OutboundTls = OutboundTls()


class SimulatorFile(Table, frozen=True):
    listen: SimulatorListen
    connector: Annotated[Address, "The connector's `listen.callbacks` address, on loopback."]
    secret_file: Annotated[FilePath, "The file with the API key and client secret that the simulator accepts."]
    bank: BankTable = BankTable()
    wallets: WalletsTable = WalletsTable()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class SimulatorConfig:
    metrics_address: tuple[str, int]
    file: SimulatorFile


def load_config(path: Path) -> SimulatorConfig:
    with reading(path, SimulatorFile) as file:
        file.operator.apply()
        keys = ("listen.http", "connector", "bank.connector")
        for key, address in zip(keys, (file.listen.http, file.connector, file.bank.connector), strict=True):
            if address and not is_loopback(host_and_port(address)[0]):
                raise ConfigError(f"{key}: must be a loopback address, is {address!r}")
        return SimulatorConfig(host_and_port(file.listen.metrics), file)


async def serve(file: SimulatorFile, secret: str) -> None:
    url = URL(f"http://{file.connector}/callbacks")
    http, url_of = ProviderHttp(url, timeout_s=STEP_S), cache(url.joinpath)

    bank_url = URL(f"https://{file.bank.connector or file.connector}/iso20022")
    bank_http = ProviderHttp(bank_url, timeout_s=BANK_TIMEOUT_S, tls=file.bank.tls.load("bank.tls"))

    async def post_as_bank(body: bytes) -> Answer:
        if not file.bank.connector:
            raise NotSentError("bank.connector is not set")
        return await bank_http.call(Request("POST", bank_url, {"Content-Type": "application/xml"}, body))

    async def post_callback(provider: str, body: bytes) -> None:
        try:
            request = Request("POST", url_of(provider), {"Content-Type": "application/json"}, body)
            await (post_as_bank(body) if provider == BANK else http.call(request))
        except ProviderError as error:
            _log.info("a callback was lost: %s", error)

    network = Network(post_callback, DISCOUNT_PERCENT)
    providers: list[Provider] = [network, Airtime(network, secret), Bills(network, secret), Bank(network, post_as_bank)]
    if file.wallets.connector:
        providers.append(Wallets(file.wallets.load()))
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
        await bank_http.close()


def main() -> int:
    config, _ = begin("simulator", "python -m connectors.simulator", __doc__, load_config)
    try:
        uvloop.run(
            until_stopped(serve(config.file, text_secret(config.file.secret_file, "secret_file"))),
            loop_factory=ServingLoop,
        )
    except (ConfigError, OSError) as error:
        refuse("simulator", error)
    return 0


if __name__ == "__main__":
    sys.exit(main())
