"""Defines `kibubu rails`, which shows, resolves and reconciles payments to outside partners."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import click

from cluster import output
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from kibubu_admin.layout import OPERATOR

_PAYMENT = click.argument("payment")


@click.group()
def rails() -> None:
    """Review payments to outside partners, such as airtime.

    The document `rails` names the partners and their routes. PAYMENT is a receipt or a payment ID."""


@rails.command()
@click.option("--partner", default="", help="List only this partner's payments.")
@click.option("--review", is_flag=True, help="List only the payments that need review.")
def pending(partner: str, *, review: bool) -> None:
    """List the payments that have not ended or need review."""
    from cluster.operations import outgoing

    with caller_as(OPERATOR) as caller:
        output.wide_result(outgoing.pending(caller, partner, only_review=review), pipe_width=200)


@rails.command()
@_PAYMENT
def show(payment: str) -> None:
    """Show an outgoing payment and its history."""
    from cluster.operations import outgoing

    with caller_as(OPERATOR) as caller:
        output.result(outgoing.shown(caller, payment))


@rails.command()
@_PAYMENT
@click.argument("resolution", type=click.Choice(["delivered", "refund", "close"]))
@click.option("--evidence", required=True, help="What the decision is based on, such as the partner's statement.")
@AS
def resolve(payment: str, resolution: str, evidence: str, person: str) -> None:
    """Propose how a payment in review ends.

    `delivered` charges the payer, and `refund` releases the reserved money. `close` ends the review of a payment that
    was corrected by hand. Nothing changes until another person approves the proposal."""
    from cluster.operations import outgoing

    with caller_as(person) as caller:
        output.result(outgoing.propose(caller, payment, resolution, evidence))


@rails.command()
@click.argument("partner")
@click.option("--day", type=click.DateTime(["%Y-%m-%d"]), help="The day in UTC. The default is yesterday.")
@IN_CURRENCY
def report(partner: str, day: datetime | None, currency: str) -> None:
    """List a partner's payments of one day, for reconciliation."""
    from cluster.operations import outgoing

    day = day or datetime.now(UTC) - timedelta(days=1)
    with caller_as(OPERATOR) as caller:
        output.wide_result(outgoing.report(caller, partner, currency, day.date()), pipe_width=200)
