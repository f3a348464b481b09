"""Run a connector: `python -m connectors --config FILE`.

SIGTERM stops it after it has finished the payments that it has claimed.
"""

from __future__ import annotations

import sys
from contextlib import AsyncExitStack
from typing import Any

import uvloop
from kibubu.rails.v1.rails_pb2_grpc import ConnectorServiceStub

from connectors.callbacks import serving_callbacks
from connectors.config import ConnectorConfig, load_config
from connectors.connector import Connector
from connectors.listeners import inbound_app, serving
from connectors.metrics import Metrics
from connectors.partner import Partner
from kibubu_client.leader import LeaderCaller
from kibubu_client.tls_source import source_of
from kibubu_shared.process.serving_loop import ServingLoop
from kibubu_shared.process.start import begin, refuse, until_stopped

LEADER_DEADLINE_S = 20.0  # for all attempts of one call; the client gives each attempt at most 3 s


async def serve(config: ConnectorConfig, metrics: Metrics) -> None:
    leader = LeaderCaller(config.nodes, config.tls)
    leader.skip_older_nodes()

    async def call_leader(method: str, request: Any) -> Any:
        is_claim = method.startswith("Claim")  # A slow claim must not be abandoned for another node.
        return await leader.call(ConnectorServiceStub, method, request, LEADER_DEADLINE_S, waits=is_claim)

    async with AsyncExitStack() as stack:
        stack.push_async_callback(leader.close)
        partners = [Partner(name, one, call_leader, metrics) for name, one in config.partners.items()]
        for partner in partners:
            stack.push_async_callback(partner.close)
            if listener := config.partners[partner.name].listener:
                app = inbound_app(partner, listener, metrics)
                await stack.enter_async_context(serving(app, listener.address, listener.tls))
        connector = Connector(call_leader, partners)
        if config.callbacks_address is not None:
            await stack.enter_async_context(serving_callbacks(connector, metrics, config.callbacks_address))
        await until_stopped(connector.run())


def main() -> int:
    config, registry = begin(
        "connectors", "python -m connectors", __doc__, load_config, lambda config: source_of(config.tls)
    )
    try:
        uvloop.run(serve(config, Metrics(registry)), loop_factory=ServingLoop)
    except OSError as error:
        refuse("connectors", error)
    return 0


if __name__ == "__main__":
    sys.exit(main())
