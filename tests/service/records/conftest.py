from __future__ import annotations

import pytest
from prometheus_client import CollectorRegistry

from node.service.rpc.admission import Admission
from node.service.rpc.metrics import NodeMetrics
from tests.service.one_node import START_NS, OneNode


@pytest.fixture
async def admission(node: OneNode) -> Admission:
    return Admission(node, NodeMetrics(CollectorRegistry()), leader_address=lambda: "", time_ns=lambda: START_NS)
