"""Defines `kibubu pay` (with the payer's PIN), `transfer` (by an operator), and the commands that stop or reverse."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.lazy import accounts, books, calls, ledger_pb2, payments, proposals
from cluster.commands.shared_options import (
    AMOUNT,
    AS,
    ID,
    IN_CURRENCY,
    SECRET,
    SECRET_HELP,
    alias,
    caller_as,
    pin_option,
)
from cluster.confirmation import YES, ask_to, confirm, confirm_at_terminal, will_ask
from cluster.errors import refused, repeatable_with
from cluster.output import fields_of
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin import progress
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import money, parse_amount_minor
from kibubu_shared.admin.vocabulary import CODE_OPERATOR, PAYMENT_KINDS, REPEAT_MINUTES_MAX, STATUS_OK, STATUS_WAITS


@click.command()
@click.argument("kind", type=click.Choice(list(PAYMENT_KINDS)))
@click.argument("payer")
@click.argument("payee", default="")
@click.argument("amount_minor", metavar="[AMOUNT]", type=AMOUNT, default=None, required=False)
@pin_option("The payer's PIN. The command prompts for it unless KIBUBU_PIN is set.")
@click.option("--reference", default="", help="The account number for a bill payment, or a note for a bank.")
@click.option("--institution", default="", help="The ID of the biller, the bank or the other provider.")
@click.option(
    "--original",
    default="",
    help="The receipt or ID of the payment to reverse, refund or redeem, or of the request to pay.",
)
@click.option("--secret", type=SECRET, envvar="KIBUBU_SECRET", default="", help=f"The voucher's secret. {SECRET_HELP}")
@click.option("--to", "to", default="", help="For a remittance: the receiver's currency.")
@click.option("--id", "payment_id", type=ID, help="The idempotency key (32 hex digits). Reuse it to retry safely.")
@click.option("--answer", default="", help="The answer to a step-up challenge, with --id. Otherwise you are prompted.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation after the quote.")
@click.option("--again", is_flag=True, help="Pay even if the payer's `repeat-rule` would refuse this as a duplicate.")
@click.option("--borrow", is_flag=True, help="Borrow any shortfall from the payer's overdraft, at the quoted price.")
@IN_CURRENCY
def pay(
    kind: str, payer: str, payee: str, amount_minor: int | None, pin: str, reference: str, original: str, secret: str,
    to: str, payment_id: bytes | None, answer: str, institution: str, currency: str, *, yes: bool, again: bool,
    borrow: bool,
) -> None:  # fmt: skip
    """Quote and make a payment.

    PAYER (a phone number, agent:..., till:... or paybill:...) pays AMOUNT to PAYEE.

    With --original, omit PAYEE and AMOUNT: they come from the original payment or request. The exception is redeeming a
    voucher on nodes with `vouchers.needs_number`, where PAYEE is the receiver's phone number.

    For utility, wallet and bank, PAYEE is the meter, phone or account number at --institution. For settle, give only
    PAYER and AMOUNT: the money goes to the payer's registered bank account.
    """
    from kibubu_client.overdrafts import agree_to_borrow

    # For these kinds, the second argument is the amount.
    if kind in ("settle", "save", "unsave", "lock") and amount_minor is None and payee:
        context = click.get_current_context()
        argument = next(one for one in context.command.params if one.name == "amount_minor")
        payee, amount_minor = "", AMOUNT.convert(payee, argument, context)
    with caller_as(OPERATOR) as caller:
        raw_id = payment_id or new_id()
        payment = payments.payment_of(kind, raw_id, payer, payee, currency, amount_minor or 0, reference, original, to)
        payment.institution = institution
        quote = payments.quote_for_retry(caller, payment) if payment_id else payments.quote(caller, payment)
        has_earlier = quote is not None and quote.HasField("earlier")
        repeated = "this id was used before, so the payment will not be made twice"
        click.echo(payments.quote_line(quote, payment) if quote else repeated)
        if quote is not None and quote.borrow_minor:
            click.echo(f"{'borrows' if borrow else '--borrow would borrow'} {payments.loan_text(quote, currency)}")
            if borrow:
                agree_to_borrow(payment, quote)
        if not yes:
            ask_to("pay again" if has_earlier else "pay")
        payment.again = again or (has_earlier and not yes)
        if quote is not None:
            payment.quote, payment.quoted_fee_minor = quote.quote, quote.fee_minor
        output.result(id=raw_id)
        with repeatable_with(raw_id.hex()):
            output.result(payments.pay(caller, payment, pin, secret, answer, _ask))


def _ask(question: str) -> str:
    output.result(question_text=question)  # A script can answer later, with --id and --answer.
    with progress.paused():
        return str(click.prompt(question))


@click.command()
@click.argument("payer")
@click.argument("payment")
@IN_CURRENCY
def stop_payment(payer: str, payment: str, currency: str) -> None:
    """Cancel a payment that is still waiting.

    PAYER is the sender's phone number. PAYMENT is the receipt or ID of the pending payment.
    """
    with caller_as(OPERATOR) as caller:
        output.result(payments.stop(caller, payer, payment, currency))


@click.command(short_help="Set the window in which repeated payments are refused.")
@click.argument("business")
@click.argument("minutes", type=click.IntRange(0, REPEAT_MINUTES_MAX))
@IN_CURRENCY
@AS
def repeat_rule(business: str, minutes: int, currency: str, person: str) -> None:
    """Refuse duplicate payments by BUSINESS (till:..., paybill:... or agent:...) within MINUTES. 0 removes the rule."""
    with caller_as(person) as caller:
        output.result(payments.set_repeat_rule(caller, business, currency, minutes))


@click.command()
@click.argument("agent")
@click.argument("customer")
@click.option(
    "--id-number", type=SECRET, prompt="ID number", help=f"The number on the customer's document. {SECRET_HELP}"
)
@pin_option("The agent's PIN.")
@IN_CURRENCY
def check_id(agent: str, customer: str, id_number: str, pin: str, currency: str) -> None:
    """Check a customer's ID for a withdrawal.

    Use it after a withdrawal by CUSTOMER (a phone number) at AGENT (agent:... or a phone number) was refused with
    id_check_needed. The customer then withdraws again.
    """
    with caller_as(OPERATOR) as caller:
        output.result(payments.check_id(caller, agent, customer, currency, id_number, pin))


@click.command()
@click.argument("customer")
@click.argument("amount_minor", metavar="[AMOUNT]", type=AMOUNT, default=None, required=False)
@click.option("--remove", is_flag=True, help="Remove the limit, after the same wait as for a higher one.")
@pin_option("The customer's PIN.")
@IN_CURRENCY
def own_limit(customer: str, amount_minor: int | None, pin: str, currency: str, *, remove: bool) -> None:
    """Show or change a customer's own limit.

    CUSTOMER is a phone number. AMOUNT limits cash and payments to new payees in 24 hours. A lower limit applies at
    once, and a higher one after a wait.
    """
    if remove and amount_minor is not None:
        raise click.UsageError("Give either AMOUNT or --remove.")
    with caller_as(OPERATOR) as caller:
        output.result(payments.own_limit(caller, customer, currency, 0 if remove else amount_minor, pin))


@click.group()
def reversal() -> None:
    """Propose and decide reversals of payments.

    The money stays reserved until the reversal is approved or rejected.
    """


@reversal.command("list")
@AS
def list_(person: str) -> None:
    """List pending reversals, oldest first."""
    with caller_as(person) as caller:
        output.wide_result(payments.reversals(caller))


@reversal.command()
@click.argument("original")
@click.argument("amount_minor", metavar="[AMOUNT]", default="")  # Parsed later, in the payment's currency.
@click.option("--return-fee", is_flag=True, help="Also refund the payer's fee, if the whole payment is reversed.")
@click.option("--id", "payment_id", type=ID, help="The idempotency key (32 hex digits). Reuse it to retry safely.")
@AS
def propose(original: str, amount_minor: str, payment_id: bytes | None, person: str, *, return_fee: bool) -> None:
    """Propose a reversal.

    ORIGINAL is the payment's receipt or ID. Without AMOUNT, everything not yet reversed is proposed. Another person
    must approve it.
    """
    raw_id = payment_id or new_id()
    with caller_as(person) as caller, repeatable_with(raw_id.hex()):
        output.result(payments.propose(caller, raw_id, original, amount_minor, return_fee=return_fee))


@reversal.command()
@click.argument("payment")
@AS
@YES
def approve(payment: str, person: str, *, yes: bool) -> None:
    """Approve a reversal.

    The payer gets the money back. PAYMENT is the receipt of the reversal or of the original payment. The approver must
    not be the person who proposed it.
    """
    _decide(payment, person, release=True, yes=yes)


@reversal.command()
@click.argument("payment")
@AS
@YES
def reject(payment: str, person: str, *, yes: bool) -> None:
    """Reject a reversal.

    The money stays with the receiver. PAYMENT is the receipt of the reversal or of the original payment.
    """
    _decide(payment, person, release=False, yes=yes)


def _decide(payment: str, person: str, *, release: bool, yes: bool) -> None:
    with caller_as(person) as caller:
        if will_ask(yes=yes):
            plan, payment_id = payments.decision_plan(caller, payment, release=release)
            confirm(plan, yes=False)
        else:
            payment_id = payments.find_payment(caller, payment).payment_id
        output.result(payments.decide(caller, payment_id, release=release))


reversal.add_command(alias(reject, "refuse"))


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
    raw_id = transfer_id or new_id()
    with caller_as(person) as caller:
        debit_account, credit_account = accounts.find_account(caller, debit), accounts.find_account(caller, credit)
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
        parties = f"from {books.party_text(debit_account)} to {books.party_text(credit_account)}"
        confirm_at_terminal(f"This moves {money(currency.letters, moved_minor)} {parties}.", yes=yes)
        output.result(id=raw_id, amount_minor=moved_minor, currency=currency.letters)
        with repeatable_with(raw_id.hex()):
            if bank_reference is not None:
                report = payments.move_float(caller, raw_id, debit_account, credit_account, moved_minor, bank_reference)
                output.result(report)
                return
            answer = calls.ask_leader(caller, ledger_pb2.CreateTransfersRequest(transfers=[request]))
    result = answer.results[0]
    if result.status == STATUS_WAITS:
        output.result(proposals.pending_report(money(currency.letters, moved_minor), answer.proposal_id))
        return
    if result.status != STATUS_OK:
        raise refused(result.status_name, "Status", moves_money=True)
    receipt = next(iter(answer.receipts), "")
    text = f"{currency.letters} {currency.plain(moved_minor)} moved at position {result.position}; {debit} has "
    text += f"{currency.plain(result.debit_balance_minor)}, {credit} has {currency.plain(result.credit_balance_minor)}"
    output.result(text + (receipt and f"; receipt {receipt}"), receipt=receipt or None, **fields_of(result))
