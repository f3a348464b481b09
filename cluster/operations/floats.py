"""Implements `kibubu transfer --bank-reference`, which issues or redeems float once for each bank reference."""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2
from kibubu.staff.v1 import staff_pb2

from cluster.errors import CommandError, refused
from cluster.operations import proposals
from cluster.output import Report
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.money import money
from kibubu_shared.admin.vocabulary import AccountKind


def move(
    caller: Caller, transfer_id: bytes, debit: ledger_pb2.Account, credit: ledger_pb2.Account, amount_minor: int,
    reference: str,
) -> Report:  # fmt: skip
    is_issue = debit.kind == AccountKind.ISSUANCE
    if is_issue == (credit.kind == AccountKind.ISSUANCE) or debit.ledger != credit.ledger:
        raise CommandError("With --bank-reference, DEBIT or CREDIT must be the other account's issuance account.")
    if not reference.strip():
        raise CommandError("--bank-reference must not be empty.")
    request = staff_pb2.MoveFloatRequest(
        transfer_id=transfer_id, account_number=(credit if is_issue else debit).account_number,
        amount_minor=amount_minor if is_issue else -amount_minor, reference=reference,
    )  # fmt: skip
    answer = ask_leader(caller, request)
    amount, status = money(currency_of_ledger(debit.ledger).letters, amount_minor), answer.status_name
    if status == "waits_for_another_person":
        return proposals.pending_report(amount, answer.proposal_id)
    if status == "bank_reference_already_used":
        raise CommandError(f"The bank reference {reference} has already been used. No money moved.", status=status)
    if status == "bank_reference_is_pending":
        other = f"Proposal {answer.proposal_id}" if answer.proposal_id else "Another request"
        raise CommandError(f"{other} already has the bank reference {reference}. No money moved.", status=status)
    if status != "ok":
        raise refused(status, "Status", moves_money=True)
    return Report(f"{amount} {'issued' if is_issue else 'redeemed'} for the bank reference {reference}.", status=status)
