"""Probes a node that has lost its majority. It must acknowledge nothing, and must soon refuse definitely."""

from __future__ import annotations

import time

import numpy as np
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.chaos.cluster_under_test import ClusterUnderTest
from cluster.chaos.events import Event
from cluster.harness.packed_transfers import IdSource, fresh_batch, template
from kibubu_client.errors import KibubuError, NotAppliedError
from kibubu_shared.admin.vocabulary import CODE_CHAOS, LEDGER_KES

_FIRST_S = 2.0  # By then the node must have noticed.
_CALL_TIMEOUT_S = 5.0


class MinorityAnsweredError(AssertionError):
    """A node without a majority acknowledged a transfer."""


def probe_minority(cluster: ClusterUnderTest, node_id: str, event: Event) -> None:
    """Send a transfer to an isolated node, and record how long its definite refusal takes."""
    cluster.hold(_FIRST_S)
    account = np.ones(1, np.uint64)
    form = template(1, amount_minor=1, ledger=LEDGER_KES, code=CODE_CHAOS)
    batch = fresh_batch(form, IdSource(), account, account + 1)
    started_s = time.monotonic()
    try:
        cluster.caller.one(
            cluster.layout.api_address(node_id),
            lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfersPacked,
            ledger_pb2.CreateTransfersPackedRequest(transfers=batch.tobytes()),
            timeout_s=_CALL_TIMEOUT_S,
        )
    except NotAppliedError:
        event.notes["minority_refuses_s"] = time.monotonic() - started_s
    except KibubuError as error:
        raise AssertionError(f"{node_id}, cut off, gives no definite answer: {error}") from error
    else:
        raise MinorityAnsweredError(f"{node_id} acknowledged a transfer although it was cut off from both others")
