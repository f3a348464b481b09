"""Gives the sandbox something to read before anybody has paid: statements and a bill. Every id is fixed."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import permutations

from kibubu.business.v1 import operations_pb2, operations_pb2_grpc
from kibubu.business.v1.accounts_pb2 import PresentBill
from kibubu.business.v1.common_pb2 import Credential, Party
from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

from cluster.calls import Caller
from cluster.ids import fixed_id
from cluster.operations.accounts import LEDGER_KES
from cluster.setup.first_accounts import SeedError
from cluster.vocabulary import CODE_OPERATOR, STATUS_OK

ROUNDS = 6  # among three accounts, each gets 24 lines
BILL_MINOR = 10_000_000


def trade(caller: Caller, accounts: Sequence[int]) -> None:
    """Each pays each other the same, so the balances stay. Raises SeedError."""
    transfers = [
        ledger_pb2.Transfer(
            id=fixed_id(f"sandbox trade {number} {payer} {payee}"),
            debit_account=payer,
            credit_account=payee,
            amount_minor=number * 10_000,
            ledger=LEDGER_KES,
            code=CODE_OPERATOR,
            narrative=f"invoice {number}",
        )
        for number in range(1, ROUNDS + 1)
        for payer, payee in permutations(accounts, 2)
    ]
    request = ledger_pb2.CreateTransfersRequest(transfers=transfers)
    for result in caller.leader(lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfers, request).results:
        if result.status != STATUS_OK:
            raise SeedError(f"its history: {result.status_name}")


def present_bill(caller: Caller, secret: str, paybill: str, msisdn: str, reference: str) -> None:
    """Raises SeedError."""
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
