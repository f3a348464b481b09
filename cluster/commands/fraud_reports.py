"""Defines `kibubu fraud report`, which takes and decides customers' reports of fraud."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.shared_options import AS, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.json_fields import fields_of
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import AmountError, money, parse_amount_minor
from kibubu_shared.admin.status_texts import refusal_text

if TYPE_CHECKING:
    from kibubu_shared.admin.calls import Caller

_NUMBER = click.argument("number", type=click.IntRange(1, 2**63))
_COMMENT = click.option("--comment", default="", help="The reason, which is kept with the report.")


@click.group()
def report() -> None:
    """Manage reports of fraud."""


@report.command("open")
@click.argument("account")
@click.option("--kind", type=click.Choice(["takeover", "scam"]), required=True, help="A takeover blocks the wallet.")
@click.option("--receipt", help="Dispute this payment.")
@click.option("--payee", help="Dispute the recent payments to this number.")
@click.option("--hours", type=click.IntRange(1, 9_000), help="Dispute all payments of the last hours.")
@AS
@YES
def open_report(
    account: str, kind: str, receipt: str | None, payee: str | None, hours: int | None, person: str, *, yes: bool
) -> None:
    """Open a report for a customer whom you have identified.

    ACCOUNT is a phone number, or # and the customer ID. By default, the last payment is disputed, with those to the
    same recipient in the 24 hours before it."""
    from cluster.operations.accounts import AccountNameError, find_account

    disputed = {"receipt": receipt, "payee": payee, "since_s": hours and hours * 3_600}
    if sum(one is not None for one in disputed.values()) > 1:
        raise click.UsageError("give only one of --receipt, --payee and --hours")
    with caller_as(person, AccountNameError) as caller:
        number = find_account(caller, account).account_number
        confirm_at_terminal(
            f"This {'blocks the wallet and ' * (kind == 'takeover')}holds the money that {account} paid.", yes=yes
        )
        answer = _ask(caller, "ReportFraud", account_number=number, kind=f"FRAUD_KIND_{kind.upper()}", **disputed)
        if answer.status:
            raise KibubuError(refusal_text(answer.status_name, "CustomerStatus"))
        _print(_get(caller, answer.number))


@report.command("list")
@click.option("--all", "every", is_flag=True, help="List all reports, newest first.")
@click.option("--size", type=click.IntRange(1, 500), default=50, show_default=True, help="The number to list.")
def list_reports(*, every: bool, size: int) -> None:
    """List the reports that are open or hold money."""
    with caller_as(OPERATOR) as caller:
        found = _ask(caller, "ListFraudReports", all=every, page_size=size)
    output.result("\n".join([*map(_line, found.reports), f"{found.total} in total"]), **fields_of(found))


@report.command()
@_NUMBER
def show(number: int) -> None:
    """Show a report and the path of its money."""
    with caller_as(OPERATOR) as caller:
        _print(_get(caller, number))


@report.command()
@_NUMBER
@click.option("--spare", multiple=True, help="The account of an innocent recipient, whose money is released.")
@_COMMENT
@AS
@YES
def uphold(number: int, spare: tuple[str, ...], comment: str, person: str, *, yes: bool) -> None:
    """Decide that a report is true, and renew its holds.

    Without --spare, the recipients who were spared before remain spared."""
    from cluster.operations.accounts import AccountNameError, find_account

    with caller_as(person, AccountNameError) as caller:
        before, spared = _get(caller, number), [find_account(caller, one).account_number for one in spare]
        fields = {"comment": comment, "spared_accounts": spared or before.spared_accounts}
        confirm_at_terminal(f"This upholds {_line(before)}.", yes=yes)
        _print(_ask(caller, "DecideFraudReport", number=number, state="REPORT_STATE_UPHELD", **fields).report)


@report.command()
@_NUMBER
@_COMMENT
@AS
@YES
def reject(number: int, comment: str, person: str, *, yes: bool) -> None:
    """Reject a report, and release its holds."""
    with caller_as(person) as caller:
        confirm_at_terminal(f"This rejects {_line(_get(caller, number))}.", yes=yes)
        _print(_ask(caller, "DecideFraudReport", number=number, state="REPORT_STATE_REJECTED", comment=comment).report)


@report.command("return")
@_NUMBER
@AS
def return_held(number: int, person: str) -> None:
    """Propose to return the held money to the victim."""
    from cluster.operations.proposals import pending_report

    with caller_as(person) as caller:
        output.result(pending_report("The return", _ask(caller, "ProposeFraudPayout", number=number).proposal_id))


@report.command()
@_NUMBER
@click.option("--amount", help="The default is all that is lost and not held.")
@AS
def reimburse(number: int, amount: str | None, person: str) -> None:
    """Propose to pay the victim from the operator's fund."""
    from cluster.operations.proposals import pending_report

    with caller_as(person, AmountError) as caller:
        minor = None if amount is None else parse_amount_minor(amount, CURRENCIES[_get(caller, number).currency])
        if minor == 0:
            raise click.UsageError("--amount: must be positive")
        answer = _ask(caller, "ProposeFraudPayout", number=number, reimburses=True, amount_minor=minor)
        output.result(pending_report("The reimbursement", answer.proposal_id))


def _ask(caller: Caller, method: str, **fields: Any) -> Any:
    from kibubu.fraud_reports.v1 import fraud_reports_pb2

    from kibubu_shared.admin.calls import ask_leader
    from kibubu_shared.admin.ids import new_id

    request = getattr(fraud_reports_pb2, f"{method}Request")(**fields)
    if hasattr(request, "request_id"):
        request.request_id = new_id()
    return ask_leader(caller, request)


def _get(caller: Caller, number: int) -> Any:
    if not (answer := _ask(caller, "GetFraudReport", number=number)).found:
        raise KibubuError(f"there is no fraud report {number}")
    return answer.report


def _amounts(one: Any, *names: str) -> str:
    return ", ".join(f"{money(one.currency, getattr(one, f'{name}_minor'))} {name}" for name in names)


def _line(one: Any) -> str:
    what = "report {number} ({kind}, {state}) by {name} (#{account_number})".format_map(fields_of(one))
    return f"{what}: {_amounts(one, 'disputed', 'held')}"


def _print(one: Any) -> None:
    steps = (
        f"{'  ' * step.depth}{step.receipt} {money(one.currency, step.amount_minor)} from #{step.from_account} to "
        f"{step.to_name} (#{step.to_account}), "
        + ("cancelled" if step.is_cancelled else f"{money(one.currency, step.held_minor)} held")
        for step in one.path
    )
    recovered = _amounts(one, "cancelled", "returned", "reimbursed")
    totals = f"{recovered}, {money(one.currency, one.lost_minor)} not recovered"  # This includes the held money.
    output.result("\n".join([_line(one), totals, *steps]), **fields_of(one))
