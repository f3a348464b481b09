"""How a decision about a customer gets into the log: its records, its commands and its answer are one entry.

A decision is made on what is applied, and submitted with no waiting in between. It is turned away, surely not applied,
while anything about the same record or account is on its way. So of many guesses at once only one is judged, and a new
PIN never overtakes a block.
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


class Decision(Struct, frozen=True):
    answer: Answer
    records: Sequence[raft_pb2.Command] = ()  # from RecordType.command; logged after the other commands
    commands: Sequence[raft_pb2.Command] = ()  # those without a request id get one


class Fingerprint(Struct, frozen=True):
    """A request: keyed hashes, so that nobody can use up the ids that follow from it, or read an ID out of them."""

    key: bytes  # of its call and its id
    content: bytes  # of all that a retry must repeat
    request: tuple[bytes, ...]  # call, id and content, to make it under another PIN key; never stored


def fingerprint_under(request: tuple[bytes, ...], pin_key: bytes) -> Fingerprint:
    key = keyed_hash(pin_key, *request[:2])
    return Fingerprint(key, keyed_hash(pin_key, key, *request[2:]), request)


def refused(status: int) -> Decision:
    return Decision(Answer(status))


class DecisionLog:
    def __init__(self, view: LedgerView, admission: Admission, guard: Guard) -> None:
        self._view, self._admission, self._guard = view, admission, guard

    def fingerprint(self, call: str, request_id: bytes, *content: str) -> Fingerprint:
        """Raises InvalidRequestError."""
        if not id_from_bytes(request_id, "request_id"):
            raise InvalidRequestError("request_id: must not be zero")
        request = (call.encode(), request_id, *(part.encode() for part in content))
        return self._view.key_ring.as_before(partial(fingerprint_under, request), self.first_answer)

    def first_answer(self, fingerprint: Fingerprint) -> Answer | None:
        first = ANSWER.read(self._view.store, fingerprint.key)
        return first if first is None or first.content == fingerprint.content else ID_USED

    async def answer(self, fingerprint: Fingerprint, decision: Decision) -> Answer:
        """Once the log has it; what changes nothing is not logged. Raises a ServiceError."""
        if decision.records or decision.commands:
            kept = replace(decision.answer, content=fingerprint.content, answer_time_ns=self._view.time_ns())
            records = [*decision.records, ANSWER.command(fingerprint.key, kept)]
            await self.write(fingerprint.key, replace(decision, records=records))
        return decision.answer

    async def write(self, seed: bytes, decision: Decision) -> None:
        """`seed`: what the commands' ids follow from."""
        commands = [*decision.commands, *decision.records]
        for number, command in enumerate(commands):
            command.request_id = command.request_id or keyed_hash(self._view.pin_key, seed, b"command %d" % number)
        subjects = {_subject(command) for command in commands} - {0}
        if any(_subject(other) in subjects for other in self._admission.commands_on_their_way()):
            raise self._guard.queue_full("pin", "another request about this customer waits; nothing was applied")
        await self._admission.submit(commands=commands)


def _subject(command: raft_pb2.Command) -> tuple[str, str] | int:
    if not command.HasField("put_document"):
        return account_of(command)
    put = command.put_document
    return int(put.key) if put.kind == CUSTOMER.name else (put.kind, put.key)
