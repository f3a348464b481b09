"""Defines `kibubu transfer`, with which an operator moves money manually."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.shared_options import AS, ID, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.errors import refused, repeatable_with
from cluster.json_fields import fields_of
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.money import money, parse_amount_minor
from kibubu_shared.admin.vocabulary import CODE_OPERATOR, STATUS_OK, STATUS_WAITS


@click.command(short_help="Move money directly between two accounts.")
@click.argument("debit")
@click.argument("credit")
@click.argument("amount_minor", metavar="AMOUNT")  # Parsed later, in the currency of DEBIT.
@click.option("--id", "transfer_id", type=ID, help="The idempotency key (32 hex digits). Reuse it to retry safely.")
@click.option("--bank-reference", help="Issue or redeem float for this bank reference, which can be used only once.")
@AS
@YES
def transfer(
    debit: str, credit: str, amount_minor: str, transfer_id: bytes | None, bank_reference: str | None, person: str, *,
    yes: bool,
) -> None:  # fmt: skip
    """Move AMOUNT from DEBIT to CREDIT (phone numbers, till:..., system:..., #number), in the currency of DEBIT.

    Say why with --reason. A debit of a customer, an agent or a business gets a receipt, and both parties get an SMS.
    With --bank-reference, either DEBIT or CREDIT must be the issuance account, such as system:KES/issuance.
    """
    from kibubu.ledger.v1 import ledger_pb2, ledger_pb2_grpc

    from cluster.operations import floats, proposals
    from cluster.operations.accounts import find_account
    from kibubu_shared.admin.ids import new_id
    from kibubu_shared.admin.reports.display_names import party_text

    raw_id = transfer_id or new_id()
    with caller_as(person) as caller:
        debit_account, credit_account = find_account(caller, debit), find_account(caller, credit)
        currency = currency_of_ledger(debit_account.ledger)
        moved_minor = parse_amount_minor(amount_minor, currency)
        request = ledger_pb2.Transfer(
            id=raw_id,
            debit_account=debit_account.account_number,
            credit_account=credit_account.account_number,
            amount_minor=moved_minor,
            ledger=debit_account.ledger,
            code=CODE_OPERATOR,
        )
        parties = f"from {party_text(debit_account)} to {party_text(credit_account)}"
        confirm_at_terminal(f"This moves {money(currency.letters, moved_minor)} {parties}.", yes=yes)
        output.result(id=raw_id, amount_minor=moved_minor, currency=currency.letters)
        with repeatable_with(raw_id.hex()):
            if bank_reference is not None:
                output.result(floats.move(caller, raw_id, debit_account, credit_account, moved_minor, bank_reference))
                return
            answer = caller.leader(
                lambda c: ledger_pb2_grpc.LedgerServiceStub(c).CreateTransfers,
                ledger_pb2.CreateTransfersRequest(transfers=[request]),
            )
    result = answer.results[0]
    if result.status == STATUS_WAITS:
        output.result(proposals.pending_report(money(currency.letters, moved_minor), answer.proposal_id))
        return
    if result.status != STATUS_OK:
        raise refused(result.status_name, "Status", moves_money=True)
    receipt = next(iter(answer.receipts), "")
    output.result(
        f"{currency.letters} {currency.plain(moved_minor)} moved at position {result.position}; {debit} has "
        f"{currency.plain(result.debit_balance_minor)}, {credit} has {currency.plain(result.credit_balance_minor)}"
        + (f"; receipt {receipt}" if receipt else ""),
        receipt=receipt or None,
        **fields_of(result),
    )
