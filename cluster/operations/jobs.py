"""Lists the leader's background jobs, and sets the ledger documents that pause them."""

from __future__ import annotations

import secrets

from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.operations import proposals
from cluster.output import Report
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS


def listed(caller: Caller) -> Report:
    answer = caller.leader(
        lambda channel: admin_pb2_grpc.AdminServiceStub(channel).ListJobs, admin_pb2.ListJobsRequest()
    )
    lines = []
    for job in answer.jobs:
        state = "paused" if job.is_paused else "running" if job.can_pause else "running, cannot be paused"
        failures = f"; failures: {job.failures}, last error: {job.last_error}" if job.failures else ""
        lines += [f"{job.name:20} {state}{failures}", *(f"{'':21}set aside: {item}" for item in job.set_aside)]
    return Report("\n".join(lines), jobs=list(answer.jobs))


def change(caller: Caller, name: str, *, is_paused: bool) -> Report:
    """Pause or resume a job, or propose that if it needs approval. Raises KibubuError."""
    body, state = (b"paused = true\n", "paused") if is_paused else (b"paused = false\n", "running")
    request = config_pb2.PutDocumentRequest(request_id=secrets.token_bytes(16), kind="job", key=name, body=body)
    answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).PutDocument, request)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report(f"the change of {name} to {state}", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"{name}: {answer.status_name}")
    return Report(f"{name} is {state}", status="ok", name=name, is_paused=is_paused)
