"""Run the USSD bridge for SMPP: `python -m ussd_edge.smpp --config FILE`. SIGTERM unbinds and stops it."""

from __future__ import annotations

import asyncio
import sys

from kibubu_shared.process.start import begin, until_stopped
from ussd_edge.smpp.bridge import Bridge, BridgeMetrics
from ussd_edge.smpp.config import BridgeConfig, load_config


async def serve(config: BridgeConfig, metrics: BridgeMetrics) -> None:
    bridge = Bridge(config.link, config.edge_url, config.secret, metrics)
    try:
        await until_stopped(bridge.run())
    finally:
        await bridge.close()


def main() -> int:
    config, registry = begin("smpp", "python -m ussd_edge.smpp", __doc__, load_config)
    asyncio.run(serve(config, BridgeMetrics(registry)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
