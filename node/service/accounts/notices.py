"""What the feed tells of registrations and PINs: the phone and what happened, never a name or anything of an ID."""

from __future__ import annotations

from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.currencies import BY_NUMBER
from node.service.accounts.customer_records import Answer, Notice, decoded
from node.service.payments.view import LedgerView
from node.service.products.customers.decisions import putting


def notice_command(request_id: int, change: int, account: int, ledger: int) -> raft_pb2.Command:
    """Returns a command that only notifies an account's owner. Older nodes put it into the feed at the same offset."""
    currency = BY_NUMBER[ledger].letters if ledger in BY_NUMBER else ""
    command = putting(f"{request_id:032x}", Answer(0, notice=Notice(change, currency, "", account)))
    command.request_id = request_id.to_bytes(16, "big")
    return command


def customer_notice(put: raft_pb2.PutDocument, view: LedgerView) -> feed_pb2.AccountEvent | None:
    """Of an Answer's document."""
    notice = decoded(put.body, Answer).notice
    if notice is None:
        return None
    return feed_pb2.AccountEvent(
        account_number=notice.account,
        change=feed_pb2.AccountChange.ValueType(notice.change),
        # As of now: a number that has left its account is somebody else's.
        msisdn=view.parties.handle_of(notice.account, "msisdn") if notice.account else notice.msisdn,
        language=view.parties.language_of(notice.account) or notice.language,
        due_time_ns=notice.due_time_ns,
        currency=notice.currency,
    )
