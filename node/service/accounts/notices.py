"""What the feed tells of registrations and PINs: the phone and what happened, never a name or anything of an ID."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.service.accounts.customer_records import ANSWER, Answer, Notice


def notice_command(request_id: int, change: int, account: int, ledger: int) -> raft_pb2.Command:
    """Returns a command that only notifies an account's owner. Older nodes put it into the feed at the same offset."""
    currency = BY_NUMBER[ledger].letters if ledger in BY_NUMBER else ""
    key = request_id.to_bytes(16, "big")
    return ANSWER.put(key, Answer(0, notice=Notice(change, currency, "", account)), request_id=key)
