"""Logs a decision about a customer: its records, commands and response go into one log entry.

A decision is made on the applied state and submitted without awaiting in between. It is rejected, and certainly not
applied, while another change to the same record or account is in flight. Of many concurrent guesses only one is
therefore evaluated, and a new PIN can never overtake a block.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from kibubu.raft.v1 import raft_pb2
from msgspec import Struct
from msgspec.structs import replace

from node.ledger.statuses import PaymentStatus
from node.service.accounts.blocks import account_of
from node.service.accounts.customer_records import ANSWER, CUSTOMER, Answer
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Admission
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard
from node.service.settings.key_ring import keyed_hash

AUTHOR = "kibubu"
ID_USED = Answer(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)


class CustomerDecision(Struct, frozen=True):
    """The response to a customer's request, with the records and commands to log for it."""

    answer: Answer
    records: Sequence[raft_pb2.Command] = ()  # from RecordType.command; logged after the other commands
    commands: Sequence[raft_pb2.Command] = ()  # Commands without a request ID are given one.


class Fingerprint(Struct, frozen=True):
    """Identifies a request by keyed hashes, so that nobody can pre-empt the derived IDs or recover an ID number."""

    key: bytes  # hash of the method and the request ID
    content: bytes  # hash of everything that a retry must repeat
    request: tuple[bytes, ...]  # Method, ID and content, for hashing under another PIN key. This is never stored.


def fingerprint_under(request: tuple[bytes, ...], pin_key: bytes) -> Fingerprint:
    key = keyed_hash(pin_key, *request[:2])
    return Fingerprint(key, keyed_hash(pin_key, key, *request[2:]), request)


def refused(status: int) -> CustomerDecision:
    return CustomerDecision(Answer(status))


class DecisionLog:
    """Logs decisions about customers, and finds the original response for a retry."""

    def __init__(self, view: LedgerView, admission: Admission, guard: Guard) -> None:
        self._view, self._admission, self._guard = view, admission, guard

    def fingerprint(self, call: str, request_id: bytes, *content: str) -> Fingerprint:
        """Return the request's fingerprint. Raise InvalidRequestError if the request ID is malformed or zero."""
        if not id_from_bytes(request_id, "request_id"):
            raise InvalidRequestError("request_id: must not be zero")
        request = (call.encode(), request_id, *(part.encode() for part in content))
        return self._view.key_ring.as_before(partial(fingerprint_under, request), self.first_answer)

    def first_answer(self, fingerprint: Fingerprint) -> Answer | None:
        first = ANSWER.read(self._view.store, fingerprint.key)
        return first if first is None or first.content == fingerprint.content else ID_USED

    async def answer(self, fingerprint: Fingerprint, decision: CustomerDecision) -> Answer:
        """Log the decision and return its response. A decision that changes nothing is not logged.

        Raises a ServiceError if the decision cannot be logged.
        """
        if decision.records or decision.commands:
            kept = replace(decision.answer, content=fingerprint.content, answer_time_ns=self._view.time_ns())
            records = [*decision.records, ANSWER.command(fingerprint.key, kept)]
            await self.write(fingerprint.key, replace(decision, records=records))
        return decision.answer

    async def write(self, seed: bytes, decision: CustomerDecision) -> None:
        """Log the decision's commands and records in one entry. Missing request IDs are derived from `seed`."""
        commands = [*decision.commands, *decision.records]
        for number, command in enumerate(commands):
            command.request_id = command.request_id or keyed_hash(self._view.pin_key, seed, b"command %d" % number)
        subjects = {_subject(command) for command in commands} - {0}
        if any(_subject(other) in subjects for other in self._admission.commands_on_their_way()):
            raise self._guard.queue_full(
                "pin", "another request about this customer is in progress; nothing was applied, so try again"
            )
        await self._admission.submit(commands=commands)


def _subject(command: raft_pb2.Command) -> tuple[str, str] | int:
    if not command.HasField("put_document"):
        return account_of(command)
    put = command.put_document
    return int(put.key) if put.kind == CUSTOMER.name else (put.kind, put.key)
