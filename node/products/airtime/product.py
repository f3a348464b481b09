"""Declares the airtime product."""

from __future__ import annotations

from node.consensus.contract import Consensus
from node.products.airtime.jobs import POLL_S, PROVIDERS, AirtimeRunner
from node.service.config import NodeConfig
from node.service.payments.holdings import Holdings
from node.service.product import NodeParts, Product
from node.service.supervision import Job


def _job(parts: NodeParts, consensus: Consensus, config: NodeConfig) -> Job | None:
    if (provider := PROVIDERS.get(config.airtime_provider)) is None:
        return None
    return Job(AirtimeRunner(consensus, parts.view.store, parts.view, parts.admission, provider()).poll, POLL_S)


PRODUCT = Product(holdings=Holdings(none_because="it keeps only reserved payments"), jobs={"simulated-airtime": _job})
