"""Reads a running cluster's log, accounts and labels for `kibubu fraud train --data ledger`."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator

import grpc
from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.ledger.v1 import ledger_pb2

from cluster.operations import labels
from fraud.ledger.replay import AccountFacts, LogEntry
from kibubu_client.attempts import MAYBE_HAPPENED
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller, ask_leader, method_for

LOOKUPS_MAX = 1_000  # Accounts per call.
PAGE_TIMEOUT_S = 60.0  # For a whole stream of pages.
STREAM_POSITIONS = 20_000  # Log positions requested in one stream.
ATTEMPTS_MAX = 30  # Consecutive attempts that return no page.
PAUSE_S = 0.5


class ClusterLog:
    """Reads the log from any node that answers. If a node fails, another continues from the same position."""

    def __init__(self, caller: Caller, addresses: tuple[str, ...]) -> None:
        self._caller, self._addresses = caller, addresses
        statuses = list(self._statuses())
        self.cluster_id = str(statuses[0].cluster_id)
        self.last_position = max(int(status.applied_position) for status in statuses)

    def _statuses(self) -> Iterator[admin_pb2.GetStatusResponse]:
        """Yield the status of each node that answers. Raises KibubuError if none does."""
        request = admin_pb2.GetStatusRequest()
        problems: list[KibubuError] = []
        for address in self._addresses:
            try:
                yield self._caller.one(address, method_for(request), request)
            except KibubuError as error:
                problems.append(error)
        if len(problems) == len(self._addresses):
            raise problems[0]

    def pages(self, first: int) -> Iterator[list[LogEntry]]:
        """Yield pages of entries from `first` up to `last_position`.

        Raises KibubuError if no node provides them in time.
        """
        failures = 0
        while first <= self.last_position:
            address, began = self._addresses[failures % len(self._addresses)], first
            try:
                for page in self._stream(address, first):
                    first, failures = page[-1].position + 1, 0
                    yield page
                if first == began:
                    failures += 1  # This node has not applied that position yet.
                    if failures >= ATTEMPTS_MAX:
                        raise KibubuError(f"no node can provide position {first}, although one had applied it")
                    time.sleep(PAUSE_S)
            except grpc.RpcError as error:
                failures += 1
                code, details = error.code(), error.details()
                if code not in MAYBE_HAPPENED | {grpc.StatusCode.RESOURCE_EXHAUSTED} or failures >= ATTEMPTS_MAX:
                    raise KibubuError(f"{address}: position {first}: {code.name.lower()}: {details}") from error
                time.sleep(PAUSE_S)

    def _stream(self, address: str, first: int) -> Iterator[list[LogEntry]]:
        last = min(self.last_position, first + STREAM_POSITIONS - 1)
        stub = admin_pb2_grpc.AdminServiceStub(self._caller.channel(address))
        request = admin_pb2.ExportLogRequest(from_position=first, to_position=last)
        for response in stub.ExportLog(request, timeout=PAGE_TIMEOUT_S):
            if response.entries:
                yield [
                    LogEntry(one.position, one.timestamp_ns, one.entry, one.outcomes, tuple(one.expired))
                    for one in response.entries
                ]

    def accounts(self, numbers: list[int]) -> Iterable[AccountFacts]:
        for begin in range(0, len(numbers), LOOKUPS_MAX):
            request = ledger_pb2.LookupAccountsRequest(account_numbers=numbers[begin : begin + LOOKUPS_MAX])
            for one in ask_leader(self._caller, request).accounts:
                if one.account_number:
                    yield AccountFacts(
                        one.account_number,
                        one.kind,
                        one.flags,
                        one.overdraft_limit_minor,
                        one.create_time_ns,
                        one.ledger,
                    )

    def labels(self) -> dict[bytes, bool]:
        """Return whether each labelled payment is fraud, by payment ID. The newest label counts."""
        return {one.payment_id: one.is_fraud for one in labels.labels(self._caller, 0)}
