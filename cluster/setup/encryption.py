"""Waits until a new cluster encrypts personal data, so that its first accounts leave no plain names in the log."""

from __future__ import annotations

import time

from kibubu.config.v1 import config_pb2, config_pb2_grpc

from kibubu_shared.admin.calls import Caller

WAIT_S = 20.0
_POLL_S = 0.05


def is_encrypting(caller: Caller) -> bool:
    request = config_pb2.GetDocumentRequest(kind="encryption", key="master-key")
    return bool(caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetDocument, request).found)


def wait_until_encrypting(caller: Caller) -> bool:
    """Return whether the leader has started to encrypt, which it does once every node has the master key."""
    end_s = time.monotonic() + WAIT_S
    while not (has_started := is_encrypting(caller)) and time.monotonic() < end_s:
        time.sleep(_POLL_S)
    return has_started
