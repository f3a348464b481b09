"""Declares the airtime product."""

from __future__ import annotations

from collections.abc import Iterator

from node.consensus.contract import Consensus
from node.service.config import NodeConfig
from node.service.product import Job, NodeParts, Product
from node.service.products.airtime.delivery import AirtimeRunner
from node.service.products.airtime.providers import PROVIDERS


def _jobs(parts: NodeParts, consensus: Consensus, config: NodeConfig) -> Iterator[Job]:
    if (provider := PROVIDERS.get(config.airtime_provider)) is not None:
        yield AirtimeRunner(consensus, parts.view.store, parts.view, parts.admission, provider()).run()


PRODUCT = Product(jobs=_jobs)
