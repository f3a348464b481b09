"""Defines `kibubu rails`, which resolves and reconciles payments through partners, and `kibubu connector`."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import click

from cluster import output
from cluster.commands.certificate import issue
from cluster.commands.imports import table_format_options
from cluster.commands.lazy import (
    accounts,
    calls,
    edges,
    initial_data,
    partner_payments,
    products,
    proposals,
    rails_pb2,
    reconciliation,
)
from cluster.commands.shared_options import AS, DAY, EXISTING_FILE, IN_CURRENCY, caller_as, cluster_errors
from cluster.environment import existing_layout
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.tables.problems import TableError

_PAYMENT = click.argument("payment")
_NAME = re.compile(r"[a-z][a-z0-9-]{0,19}")


@click.group()
def rails() -> None:
    """Review payments through banks and other outside partners.

    The document `rails` names the partners and their routes. PAYMENT is a receipt or a payment ID."""


def _propose(caller: calls.Caller, request: object) -> None:
    proposal_id = calls.ask_leader(caller, request).proposal_id
    output.result(reconciliation.approval_hint(proposal_id), proposal_id=proposal_id)


@rails.command()
@click.argument("partner")
@click.argument("file", type=EXISTING_FILE)
@click.option("--from", "first", type=DAY, help="The statement's first day. The default is that of its oldest line.")
@click.option("--to", "last", type=DAY, help="The statement's last day. The default is that of its newest line.")
@click.option("--column", "columns", multiple=True, metavar="NAME=TITLE", help="Name a column, as in amount=Gross.")
@click.option("--date-order", type=click.Choice(["day", "month", "year"]), help="Which comes first in 03/04/27.")
@click.option("--time-zone", default="", help="The zone of the times, such as UTC. The default is the country's.")
@click.option(
    "--negative-means",
    type=click.Choice(["return", "out"]),
    help="Whether a minus sign marks a return or an outgoing payment.",
)
@click.option("--accept-unusual", is_flag=True, help="Record the result even if more than 1,000 payments differ.")
@table_format_options
@IN_CURRENCY
@AS
def reconcile(
    partner: str, file: Path, currency: str, person: str, *, first: datetime | None, last: datetime | None,
    columns: tuple[str, ...], accept_unusual: bool, **choices: Any,
) -> None:  # fmt: skip
    """Compare a partner's statement with the books.

    FILE is a CSV or Excel file with all the payments of its days, and replaces any earlier statement of those days.
    No money moves."""
    from kibubu_shared.admin.reconciliation import matching, statement

    choices = {name: value for name, value in choices.items() if value}
    with caller_as(person, TableError) as caller:
        chosen = statement.Choices(statement.named_columns(columns), **choices)
        lines, source = reconciliation.read(file, currency, chosen)
        days = first.date() if first else None, last.date() if last else None
        result = matching.reconcile(caller, partner, currency, lines, source, *days, accept_unusual=accept_unusual)
        output.wide_result(reconciliation.reconciled(result, currency), pipe_width=200)


@rails.command()
@click.option("--partner", default="", help="List only this partner's differences.")
@IN_CURRENCY
def differences(partner: str, currency: str) -> None:
    """List the open differences with partners' statements."""
    from kibubu_shared.admin.reconciliation import matching

    with caller_as(OPERATOR) as caller:
        found = matching.differences(caller, currency, partner)
        output.wide_result(output.Report(reconciliation.table(found, currency), differences=found), pipe_width=200)


@rails.command()
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
@click.option(
    "--by", required=True, type=click.Choice(["customer", "operator", "nobody"]), help="Who pays or gets the money."
)
@click.option("--account", default="", help="The customer's phone number, or a name such as till:123456.")
@click.option("--evidence", required=True, help="What the decision is based on, such as the partner's statement.")
@AS
def settle(ids: tuple[str, ...], by: str, account: str, evidence: str, person: str) -> None:
    """Propose to settle up to 100 differences.

    Each ID comes from `rails differences`. `operator` uses the fee revenue, and `nobody` moves no money. Nothing
    changes until another person approves the proposal."""
    from kibubu.rails.v1 import reconciliation_pb2 as pb

    with caller_as(person) as caller:
        number = accounts.find_account(caller, account).account_number if account else 0
        who = pb.SettledBy.Value(f"SETTLED_BY_{by.upper()}")
        each = [pb.Settlement(difference_id=one, by=who, account_number=number) for one in ids]
        _propose(caller, pb.ProposeSettlementRequest(settlements=each, reason=evidence))


@rails.command()
@click.option(
    "--statement", "statements", multiple=True, metavar="PARTNER=FILE",
    help="A partner's statement of the lost days. FILE is `none` if the partner has no payments on them.",
)  # fmt: skip
@click.option("--write-off", is_flag=True, help="Charge the fee revenue for lost payments whose payer is unknown.")
@click.option("--leave-open", is_flag=True, help="Resume the jobs, and leave the differences for later.")
@click.option("--yes", is_flag=True, help="Do not ask for files or for confirmation.")
@AS
def recover(statements: tuple[str, ...], person: str, **options: bool) -> None:
    """Resume work after a restore, once the books agree.

    It compares the lost period with each partner's statement, proposes to book the differences, and resumes the jobs.
    It stops where a file or an approval is missing. Run it again to continue."""
    files = {name: file for name, _, file in (one.partition("=") for one in statements)}
    with caller_as(person) as caller:
        output.result(reconciliation.recover(caller, files, **options))


@rails.command()
@click.option("--partner", default="", help="List only this partner's payments.")
@click.option("--review", is_flag=True, help="List only the payments that need review.")
def pending(partner: str, *, review: bool) -> None:
    """List the payments that have not ended or need review."""
    with caller_as(OPERATOR) as caller:
        output.wide_result(partner_payments.pending(caller, partner, only_review=review), pipe_width=200)


@rails.command()
@_PAYMENT
def show(payment: str) -> None:
    """Show an outgoing payment and its history."""
    with caller_as(OPERATOR) as caller:
        output.result(partner_payments.shown(caller, payment))


@rails.command()
@click.argument("payment", nargs=-1, required=True)
@click.argument("resolution", type=click.Choice(["delivered", "refund", "close"]))
@click.option("--evidence", required=True, help="What the decision is based on, such as the partner's statement.")
@click.option("--token", "tokens", multiple=True, help="A token for the payer. Repeat it in the order of entry.")
@AS
def resolve(payment: tuple[str, ...], resolution: str, evidence: str, tokens: tuple[str, ...], person: str) -> None:
    """Propose how up to 200 payments in review end.

    `delivered` charges the payer, and `refund` releases the reserved money. `close` ends the review of a payment that
    was corrected by hand. `delivered --token` also works for a settled payment. Nothing changes
    until another person approves the proposal."""
    with caller_as(person) as caller:
        first, *more = (partner_payments.get_payment(caller, name).payment.payment_id for name in payment)
        request = rails_pb2.ProposeResolutionRequest(payment_id=first, more_payment_ids=more, tokens=tokens)
        request.resolution = rails_pb2.Resolution.Value(f"RESOLUTION_{resolution.upper()}")
        request.reason = evidence
        _propose(caller, request)


@rails.command()
@_PAYMENT
@click.option("--evidence", required=True, help="What the decision is based on, such as the payer's call.")
@AS
def cancel(payment: str, evidence: str, person: str) -> None:
    """Cancel an unsent payment, and refund the payer.

    This takes effect at once, without a second approver."""
    with caller_as(person) as caller:
        one = partner_payments.get_payment(caller, payment).payment
        calls.ask_leader(caller, rails_pb2.CancelOutgoingPaymentRequest(payment_id=one.payment_id, reason=evidence))
        amount = partner_payments.amount_of(one)
        output.result(f"Cancelled {one.receipt}. The payer has {amount} and any fee back.", receipt=one.receipt)


@rails.command()
@click.argument("partner")
@click.option("--day", type=DAY, help="The day in the currency's country. The default is yesterday.")
@click.option("--current", is_flag=True, help="List the payments made on that day instead, in their current states.")
@IN_CURRENCY
def report(partner: str, day: datetime | None, currency: str, *, current: bool) -> None:
    """List what was booked with a partner on one day.

    The list of a past day never changes. JSON output has it as `entries`, beside the fields of --current."""
    with caller_as(OPERATOR) as caller:
        day = day or datetime.now(clock_of(currency).zone) - timedelta(days=1)
        shown = (partner_payments.report if current else partner_payments.booked)(caller, partner, currency, day.date())
        if output.is_json() and not current:
            shown.fields |= partner_payments.report(caller, partner, currency, day.date()).fields
        output.wide_result(shown, pipe_width=200)


@rails.command()
@IN_CURRENCY
def suspense(currency: str) -> None:
    """List the incoming payments that could not be credited."""
    with caller_as(OPERATOR) as caller:
        output.wide_result(partner_payments.in_suspense(caller, currency), pipe_width=200)


@rails.command()
@click.argument("incoming_id", metavar="ID")
@click.argument("account")
@click.option("--evidence", required=True, help="What the decision is based on, such as the sender's confirmation.")
@AS
def allocate(incoming_id: str, account: str, evidence: str, person: str) -> None:
    """Propose to move a payment out of the suspense account.

    ID comes from `rails suspense`. ACCOUNT is a phone number, a name such as agent:20001, or `sender` after you have
    returned the money through the partner. Nothing changes until another person approves the proposal."""
    with caller_as(person) as caller:
        number = 0 if account == "sender" else accounts.find_account(caller, account).account_number
        request = rails_pb2.ProposeAllocationRequest(incoming_id=incoming_id, account_number=number, reason=evidence)
        _propose(caller, request)


@rails.command()
@IN_CURRENCY
def incoming(currency: str) -> None:
    """List the incoming payments that need review."""
    with caller_as(OPERATOR) as caller:
        output.wide_result(partner_payments.incoming_in_review(caller, currency), pipe_width=200)


@rails.command("resolve-incoming")
@click.argument("incoming_id", metavar="ID")
@click.argument("resolution", type=click.Choice(["release", "cancel", "recover", "write-off", "close"]))
@click.option("--evidence", required=True, help="What the decision is based on, such as the partner's statement.")
@click.option("--deposit", default="", help="To recover a debit on the trust account: the deposit's bank reference.")
@AS
def resolve_incoming(incoming_id: str, resolution: str, evidence: str, deposit: str, person: str) -> None:
    """Propose how an incoming payment in review ends.

    ID comes from `rails incoming`. `release` and `cancel` end a provisional credit. `recover` takes a shortfall from
    the payee, `write-off` pays it from fee revenue, and `close` moves no money. Another person must approve."""
    name = f"INCOMING_RESOLUTION_{resolution.upper().replace('-', '_')}"
    chosen = rails_pb2.IncomingResolution.Value(name)
    request = rails_pb2.ProposeIncomingResolutionRequest(
        incoming_id=incoming_id, resolution=chosen, reason=evidence, deposit_reference=deposit
    )
    with caller_as(person) as caller:
        _propose(caller, request)


@rails.command("bank-account")
@click.argument("account")
@click.option("--bank", default="", help="The bank's ID in the document `rails`.")
@click.option("--number", default="", help="The number of the bank account.")
@click.option("--holder", default="", help="The name of its holder.")
@click.option("--remove", is_flag=True, help="Propose to remove the registered bank account.")
@AS
def bank_account(account: str, bank: str, number: str, holder: str, person: str, *, remove: bool) -> None:
    """Show or change a business's or an agent's bank account.

    ACCOUNT is a name such as till:123456. A change takes effect when another person approves it."""
    given = bank, number, holder
    if any(given) and (remove or not all(given)):
        raise click.UsageError("give either --remove, or all of --bank, --number and --holder")
    with caller_as(person) as caller:
        owner = accounts.find_account(caller, account).account_number
        if remove or any(given):
            new = None if remove else rails_pb2.BankAccount(institution=bank, account=number, name=holder)
            _propose(caller, rails_pb2.ProposeBankAccountRequest(account_number=owner, bank_account=new))
            return
        own = calls.ask_leader(caller, rails_pb2.GetBankAccountRequest(account_number=owner)).bank_account
        if own.account:
            at = own.institution_name or f"{own.institution}, which is no longer in the document `rails`"
            output.result(f"{account} settles to account {own.account} of {own.name} at {at}.", bank_account=own)
        else:
            output.result(f"{account} has no registered bank account.", bank_account=None)


def _checked_name(context: click.Context, parameter: click.Parameter, name: str) -> str:
    if not _NAME.fullmatch(name):
        raise click.BadParameter("must be 1 to 20 small letters, digits or hyphens, and begin with a letter")
    return name


@click.group(short_help="Prepare a connector and its partners.")
def connector() -> None:
    """Prepare a connector, which exchanges payments with outside partners."""


@connector.command("open-account", short_help="Open a partner's account.")
@click.argument("name", callback=_checked_name)
@click.option(
    "--kind", type=click.Choice(["airtime", "settlement"]), default="airtime", show_default=True,
    help="Use `settlement` for a partner that serves bills, banks or other wallets.",
)  # fmt: skip
@click.option("--prefunded", is_flag=True, help="The partner can send only what it has deposited or been paid.")
@click.option(
    "--currency", type=click.Choice(list(CURRENCIES)), metavar="CODE", help="The default is the cluster's currency."
)
@AS
def open_account(name: str, kind: str, currency: str | None, person: str, *, prefunded: bool) -> None:
    """Open the account of the partner NAME. This is safe to repeat.

    With a settlement account, this also opens the currency's suspense account. If overdrafts need a second approver,
    the command prints the proposal that another operator must approve.
    """
    if prefunded and kind == "airtime":
        raise click.UsageError("--prefunded: needs --kind settlement, because an airtime partner sends no money")
    with cluster_errors(initial_data.SeedError), caller_as(person) as caller:
        currency = currency or existing_layout().currency
        own = products.airtime_account(name, currency)
        if kind == "settlement":
            own = products.settlement_account(name, currency, is_prefunded=prefunded)
            products.open_accounts(caller, [products.suspense_account(currency)])
        number, proposal_id = products.open_or_propose(caller, own)
    output.result(f"The account of {name} is system:{own.value}.", account_number=number, handle=own.value)
    if proposal_id:
        output.result(proposals.pending_report(f"The overdraft of system:{own.value}", proposal_id))


@connector.command(short_help="Issue or renew a connector's certificate.")
@click.argument("name", callback=_checked_name)
def certificate(name: str) -> None:
    """Issue the certificate of the connector NAME.

    An existing one is renewed if it expires soon. This needs the CA's key."""
    text, fields = issue(edges.CONNECTOR_ROLE, name)
    output.result(text, **fields)
