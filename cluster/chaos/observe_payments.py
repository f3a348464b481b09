"""Reads each node's payment events from the change feed, and the balances of the payments' parties."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import grpc
from kibubu.feed.v1 import feed_pb2, feed_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.chaos.checker.payment_evidence import PaymentEvent, State
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.health import node_status

_FEED_TIMEOUT_S = 600.0
_PAGE = 1_000


def read_payments(caller: Caller, layout: Layout, problems: list[str]) -> dict[str, list[PaymentEvent]]:
    """Return every reachable node's payment events up to a common position, and add a problem for each other node."""
    states = [node_status(caller, address) for address in layout.api_addresses]
    upto = max((state.applied_position for state in states if state), default=0)
    seen: dict[str, list[PaymentEvent]] = {}
    for node_id in layout.node_ids:
        stub = feed_pb2_grpc.FeedServiceStub(caller.channel(layout.api_address(node_id)))
        request = feed_pb2.FollowRequest(payments=True, only_stored=True)
        try:
            pages = stub.Follow(request, timeout=_FEED_TIMEOUT_S)
            seen[node_id] = [_seen(event) for page in pages for event in page.events if event.position <= upto]
        except grpc.RpcError as error:
            problems.append(f"{node_id}: its payments cannot be read ({error})")
    return seen


def _seen(event: feed_pb2.Event) -> PaymentEvent:
    details, payment, outcome = event.payment, event.payment.payment, event.payment.outcome
    return PaymentEvent(
        event.position,
        event.offset,
        int.from_bytes(payment.payment_id, "big"),
        int(payment.kind),
        State(details.state),
        outcome.status_name,
        outcome.amount_minor,
        outcome.fee_minor,
        outcome.commission_minor,
        outcome.payee_fee_minor,
        outcome.payee_amount_minor,
        outcome.receipt,
        int.from_bytes(payment.original_payment_id, "big"),
        details.payer_account,
        details.payee_account,
        outcome.duplicate,
    )


def read_holdings(caller: Caller, accounts: Iterable[int]) -> dict[int, int]:
    """Return each account's balance, including reserved money, using linearizable reads."""
    return {one.account_number: one.balance_minor for one in _accounts(caller, accounts)}


def read_reserved(caller: Caller, accounts: Iterable[int]) -> dict[int, int]:
    """Return each account's reserved money, using linearizable reads."""
    return {one.account_number: one.balance_minor - one.available_minor for one in _accounts(caller, accounts)}


def _accounts(caller: Caller, accounts: Iterable[int]) -> Iterator[ledger_pb2.Account]:
    numbers = sorted(accounts)
    for first in range(0, len(numbers), _PAGE):
        request = ledger_pb2.LookupAccountsRequest(account_numbers=numbers[first : first + _PAGE])
        yield from caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).LookupAccounts, request).accounts
