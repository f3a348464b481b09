"""Stores a ledger's initial configuration documents, and never replaces one."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

from kibubu.config.v1 import config_pb2

from cluster.setup.first_accounts import SeedError
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.vocabulary import COMMAND_DONE

SAMPLES = Path(__file__).resolve().parents[1] / "samples"
RULES_WAIT_S = 30.0


def has_document(caller: Caller, kind: str) -> bool:
    return bool(ask_leader(caller, config_pb2.ListDocumentsRequest(kind=kind, page_size=1)).documents)


def put_first(caller: Caller, kind: str, body: bytes, key: str = "") -> bool:
    """Store or propose a document, unless the ledger has one of its kind. Return whether it was stored now.

    Raises SeedError.
    """
    if has_document(caller, kind):
        return False
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id(kind), kind=kind, key=key, body=body, author="demo", replaces_version=0
    )
    try:
        answer = ask_once_upgraded(caller, request)
    except InvalidRequestError as error:
        raise SeedError(f"{kind}: {error}") from error
    if answer.status not in COMMAND_DONE and not answer.proposal_id:
        raise SeedError(f"{kind}: {answer.status_name}")
    return not answer.proposal_id


def ask_once_upgraded(caller: Caller, request: Any) -> Any:
    """Call the leader, which refuses some documents in a new cluster until it has activated the newest ledger rules."""
    end_s = time.monotonic() + RULES_WAIT_S
    while True:
        try:
            return ask_leader(caller, request)
        except InvalidRequestError as error:
            if "older release" not in str(error) or time.monotonic() > end_s:
                raise
            time.sleep(0.2)
