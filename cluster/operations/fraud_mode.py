"""Reads and sets the ledger document that says whether the fraud model decides or only watches."""

from __future__ import annotations

import secrets
import tomllib

from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.operations import proposals
from cluster.output import Report
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS

KIND, KEY = "fraud_mode", "all"
WATCH, DECIDE = "watch", "decide"
MEANINGS = {
    WATCH: "the model only observes, and only rules stop payments: `kibubu fraud impact` shows what it would stop",
    DECIDE: "the model decides: it challenges, holds and refuses payments",
}


def read(caller: Caller) -> str:
    request = config_pb2.GetDocumentRequest(kind=KIND, key=KEY)
    answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).GetDocument, request)
    return str(tomllib.loads(answer.document.body.decode())["mode"]) if answer.found else DECIDE


def change(caller: Caller, mode: str, author: str) -> Report:
    """Set the mode, or propose the change if it needs approval, and report the result. Raises KibubuError."""
    request = config_pb2.PutDocumentRequest(
        request_id=secrets.token_bytes(16), kind=KIND, key=KEY, body=f'mode = "{mode}"\n'.encode(), author=author
    )
    answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).PutDocument, request)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report(f"the change to {mode}", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"mode: {answer.status_name}")
    return Report(MEANINGS[mode], status="ok", mode=mode)
