"""`kibubu audit`: who changed the ledger, by which method and why."""

from __future__ import annotations

from datetime import datetime, timedelta

import click

from cluster import output
from cluster.commands.days import DAY, day_of
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from kibubu_client.country_clock import clock_of


@click.command(short_help="List the changes that staff have made.")
@click.option(
    "--person", "of_person", default="", help="Show only changes by this person (the name in the certificate)."
)
@click.option(
    "--method", default="", help="Show only calls of this gRPC method, such as CreateTransfers or UpdateAccounts."
)
@click.option("--from", "from_day", type=DAY, help="The first day, such as 2026-11-24, in the country of --currency.")
@click.option("--to", "to_day", type=DAY, help="The last day.")
@click.option(
    "--limit", type=click.IntRange(min=1), default=50, show_default=True, help="The number of records per page."
)
@click.option("--page", "page_token", default="", metavar="TOKEN", help="Continue where the previous page ended.")
@IN_CURRENCY
@AS
def audit(
    of_person: str, method: str, from_day: datetime | None, to_day: datetime | None, limit: int, page_token: str,
    currency: str, person: str,
) -> None:  # fmt: skip
    """List the changes that staff have made, newest first, with person, method and reason."""
    from kibubu.audit.v1 import audit_pb2

    from cluster.operations import audit_log

    first, last = day_of("--from", from_day), day_of("--to", to_day)
    if first and last and last < first:
        raise click.ClickException("--to: is before --from")
    with caller_as(person) as caller:
        clock = clock_of(currency)
        request = audit_pb2.ListAuditRecordsRequest(
            person=of_person,
            method=method,
            from_time_ns=clock.timestamp_ns(from_day) if from_day else 0,
            to_time_ns=clock.timestamp_ns(to_day + timedelta(days=1)) if to_day else 0,
            page_token=page_token,
        )
        output.result(audit_log.listed(caller, request, limit, clock))
