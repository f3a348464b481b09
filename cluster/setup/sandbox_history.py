"""Gives the sandbox some statement lines and a bill to read before anybody has paid. All IDs are fixed."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations

from kibubu.business.v1 import operations_pb2, operations_pb2_grpc
from kibubu.business.v1.accounts_pb2 import PresentBill
from kibubu.business.v1.common_pb2 import Credential, Party
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.json_fields import name_in
from cluster.setup.first_accounts import SeedError
from kibubu_admin.calls import Caller
from kibubu_admin.ids import fixed_id
from kibubu_admin.vocabulary import CODE_OPERATOR, LEDGER_KES, STATUS_OK
from kibubu_client.records import pack_transfer, replies_from_bytes
from node.ledger.statuses import Status

ROUNDS = 6  # With three accounts, each gets 24 lines.
BILL_MINOR = 10_000_000


def trade(caller: Caller, accounts: Sequence[int]) -> None:
    """Have every account pay every other the same amounts, which leaves the balances unchanged. Raises SeedError."""
    transfers = [
        pack_transfer(
            int.from_bytes(fixed_id(f"sandbox trade {number} {payer} {payee}"), "big"),
            payer,
            payee,
            number * 10_000,
            ledger=LEDGER_KES,
            code=CODE_OPERATOR,
            narrative=f"invoice {number}".encode(),
        )
        for number in range(1, ROUNDS + 1)
        for payer, payee in permutations(accounts, 2)
    ]
    # Packed transfers do not count as manual debits, so they send no SMS.
    request = ledger_pb2.CreateTransfersPackedRequest(transfers=b"".join(transfers))
    answer = caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfersPacked, request)
    for status in replies_from_bytes(answer.replies)["status"].tolist():
        if status != STATUS_OK:
            raise SeedError(f"its history: {name_in(Status, status)}")


def present_bill(caller: Caller, secret: str, paybill: str, msisdn: str, reference: str) -> None:
    """Present an example bill to a customer. Raises SeedError."""
    bill = PresentBill(
        biller=Party(kind="paybill", number=paybill),
        customer=Party(kind="msisdn", number=msisdn),
        reference=reference,
        amount_minor=BILL_MINOR,
        currency="KES",
        description="Water",
    )
    request = operations_pb2.SubmitOperationsRequest()
    request.submissions.add(
        credential=Credential(secret=secret), idempotency_key=reference, order=operations_pb2.Order(present_bill=bill)
    )
    (answer,) = caller.leader(lambda c: operations_pb2_grpc.OperationsServiceStub(c).SubmitOperations, request).answers
    if answer.operation.state != operations_pb2.STATE_COMPLETED:
        raise SeedError(f"its bill: {answer.refusal.sentence or answer.operation.refusal.sentence}")
