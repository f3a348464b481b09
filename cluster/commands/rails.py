"""Defines `kibubu rails`, which shows, resolves and reconciles payments through outside partners."""

from __future__ import annotations

from datetime import datetime, timedelta

import click

from cluster import output
from cluster.commands import reconciliation
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.layout import OPERATOR

_PAYMENT = click.argument("payment")


@click.group(commands=reconciliation.COMMANDS)
def rails() -> None:
    """Review payments through banks and other outside partners.

    The document `rails` names the partners and their routes. PAYMENT is a receipt or a payment ID."""


@rails.command()
@click.option("--partner", default="", help="List only this partner's payments.")
@click.option("--review", is_flag=True, help="List only the payments that need review.")
def pending(partner: str, *, review: bool) -> None:
    """List the payments that have not ended or need review."""
    from cluster.operations import rails as operations

    with caller_as(OPERATOR) as caller:
        output.wide_result(operations.pending(caller, partner, only_review=review), pipe_width=200)


@rails.command()
@_PAYMENT
def show(payment: str) -> None:
    """Show an outgoing payment and its history."""
    from cluster.operations import rails as operations

    with caller_as(OPERATOR) as caller:
        output.result(operations.shown(caller, payment))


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
    from cluster.operations import rails as operations

    with caller_as(person) as caller:
        output.result(operations.propose(caller, payment, resolution, evidence, tokens))


@rails.command()
@_PAYMENT
@click.option("--evidence", required=True, help="What the decision is based on, such as the payer's call.")
@AS
def cancel(payment: str, evidence: str, person: str) -> None:
    """Cancel an unsent payment, and refund the payer.

    This takes effect at once, without a second approver."""
    from cluster.operations import rails as operations

    with caller_as(person) as caller:
        output.result(operations.cancel(caller, payment, evidence))


@rails.command()
@click.argument("partner")
@click.option(
    "--day", type=click.DateTime(["%Y-%m-%d"]), help="The day in the currency's country. The default is yesterday."
)
@click.option("--current", is_flag=True, help="List the payments made on that day instead, in their current states.")
@IN_CURRENCY
def report(partner: str, day: datetime | None, currency: str, *, current: bool) -> None:
    """List what was booked with a partner on one day.

    The list of a past day never changes. JSON output has it as `entries`, beside the fields of --current."""
    from cluster.operations import rails as operations

    with caller_as(OPERATOR) as caller:
        day = day or datetime.now(clock_of(currency).zone) - timedelta(days=1)
        shown = (operations.report if current else operations.booked)(caller, partner, currency, day.date())
        if output.is_json() and not current:
            shown.fields |= operations.report(caller, partner, currency, day.date()).fields
        output.wide_result(shown, pipe_width=200)


@rails.command()
@IN_CURRENCY
def suspense(currency: str) -> None:
    """List the incoming payments that could not be credited."""
    from cluster.operations import rails as operations

    with caller_as(OPERATOR) as caller:
        output.wide_result(operations.in_suspense(caller, currency), pipe_width=200)


@rails.command()
@click.argument("incoming_id", metavar="ID")
@click.argument("account")
@click.option("--evidence", required=True, help="What the decision is based on, such as the sender's confirmation.")
@AS
def allocate(incoming_id: str, account: str, evidence: str, person: str) -> None:
    """Propose to move a payment out of the suspense account.

    ID comes from `rails suspense`. ACCOUNT is a phone number, a name such as agent:20001, or `sender` after you have
    returned the money through the partner. Nothing changes until another person approves the proposal."""
    from cluster.operations import rails as operations
    from cluster.operations.accounts import AccountNameError

    with caller_as(person, AccountNameError) as caller:
        output.result(operations.allocate(caller, incoming_id, account, evidence))


@rails.command()
@IN_CURRENCY
def incoming(currency: str) -> None:
    """List the incoming payments that need review."""
    from cluster.operations import rails as operations

    with caller_as(OPERATOR) as caller:
        output.wide_result(operations.incoming_in_review(caller, currency), pipe_width=200)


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
    from cluster.operations import rails as operations

    with caller_as(person) as caller:
        output.result(operations.resolve_incoming(caller, incoming_id, resolution, evidence, deposit))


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
    from cluster.operations import rails as operations
    from cluster.operations.accounts import AccountNameError

    given = bank, number, holder
    if any(given) and (remove or not all(given)):
        raise click.UsageError("give either --remove, or all of --bank, --number and --holder")
    with caller_as(person, AccountNameError) as caller:
        if remove or any(given):
            output.result(operations.change_bank_account(caller, account, *given))
        else:
            output.result(operations.bank_account(caller, account))
