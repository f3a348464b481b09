"""Declares the airtime product."""

from __future__ import annotations

from node.consensus.contract import Consensus
from node.products.airtime.jobs import POLL_S, AirtimeRunner, SimulatedProvider
from node.service.config import NodeConfig
from node.service.payments.holdings import Holdings
from node.service.product import NodeParts, Product
from node.service.supervision import Job


def _job(parts: NodeParts, consensus: Consensus, config: NodeConfig) -> Job | None:
    if config.airtime_provider != "simulated":
        return None
    runner = AirtimeRunner(consensus, parts.view.store, parts.view, parts.admission, SimulatedProvider())
    return Job(runner.poll, POLL_S)


PRODUCT = Product(holdings=Holdings(none_because="it keeps only reserved payments"), jobs={"simulated-airtime": _job})
