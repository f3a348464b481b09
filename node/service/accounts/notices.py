"""Builds the commands that notify customers of account changes. Notifications contain no name and no ID data."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.service.accounts.customer_records import ANSWER, Answer, Notice


def notice_command(request_id: int, change: int, account: int, ledger: int, due_time_ns: int = 0) -> raft_pb2.Command:
    """Return a command whose only effect is to notify an account's owner.

    Nodes of older releases publish it in the change feed at the same offset.
    """
    currency = BY_NUMBER[ledger].letters if ledger in BY_NUMBER else ""
    key = request_id.to_bytes(16, "big")
    return ANSWER.put(key, Answer(0, notice=Notice(change, currency, "", account, due_time_ns)), request_id=key)
