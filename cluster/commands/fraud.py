"""Defines `kibubu fraud`, with the analysts' commands for held payments, labels, thresholds and customers' reports."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from cluster import output
from cluster.commands.console import check_user_files
from cluster.commands.fraud_models import DEPLOYMENT_COMMANDS, TRAINING_COMMANDS
from cluster.commands.imports import import_labels
from cluster.commands.lazy import (
    accounts,
    calls,
    certificates,
    console_users,
    credentials,
    labels,
    models,
    proposals,
    review,
)
from cluster.commands.shared_options import AS, AUTHOR, ID, IN_CURRENCY, alias, caller_as, combined, number_option
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout, layout_from_environment
from cluster.errors import expected
from cluster.output import fields_of
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import KibubuError
from kibubu_shared.admin import progress
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import CLUSTER_VARIABLE, OPERATOR, LayoutError
from kibubu_shared.admin.money import money, parse_amount_minor
from kibubu_shared.admin.status_texts import refusal_text

_NUMBER = click.argument("number", type=click.IntRange(1, 2**63))
_PAYMENT = click.argument("payment", type=ID)
_VERDICT_COMMENT = click.option("--comment", default="", help="A short reason, stored in the ledger.")
_VERDICT_OPTIONS = combined(_PAYMENT, AS, _VERDICT_COMMENT, YES)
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
    disputed = {"receipt": receipt, "payee": payee, "since_s": hours and hours * 3_600}
    if sum(one is not None for one in disputed.values()) > 1:
        raise click.UsageError("give only one of --receipt, --payee and --hours")
    with caller_as(person) as caller:
        number = accounts.find_account(caller, account).account_number
        plan = f"This {'blocks the wallet and ' * (kind == 'takeover')}holds the money that {account} paid."
        confirm_at_terminal(plan, yes=yes)
        answer = _ask_about_report(
            caller, "ReportFraud", account_number=number, kind=f"FRAUD_KIND_{kind.upper()}", **disputed
        )
        if answer.status:
            raise KibubuError(refusal_text(answer.status_name, "CustomerStatus"))
        _print_report(_get_report(caller, answer.number))


@report.command("list")
@click.option("--all", "every", is_flag=True, help="List all reports, newest first.")
@number_option("--size", within=(1, 500), default=50, help="The number to list.")
def list_reports(*, every: bool, size: int) -> None:
    """List the reports that are open or hold money."""
    with caller_as(OPERATOR) as caller:
        found = _ask_about_report(caller, "ListFraudReports", all=every, page_size=size)
    output.result("\n".join([*map(_report_line, found.reports), f"{found.total} in total"]), **fields_of(found))


@report.command("show")
@_NUMBER
def show_report(number: int) -> None:
    """Show a report and the path of its money."""
    with caller_as(OPERATOR) as caller:
        _print_report(_get_report(caller, number))


@report.command()
@_NUMBER
@click.option("--spare", multiple=True, help="The account of an innocent recipient, whose money is released.")
@_COMMENT
@AS
@YES
def uphold(number: int, spare: tuple[str, ...], comment: str, person: str, *, yes: bool) -> None:
    """Decide that a report is true, and renew its holds.

    Without --spare, the recipients who were spared before remain spared."""
    with caller_as(person) as caller:
        before = _get_report(caller, number)
        spared = [accounts.find_account(caller, one).account_number for one in spare]
        fields = {"comment": comment, "spared_accounts": spared or before.spared_accounts}
        confirm_at_terminal(f"This upholds {_report_line(before)}.", yes=yes)
        _decide_report(caller, number=number, state="REPORT_STATE_UPHELD", **fields)


@report.command("reject")
@_NUMBER
@_COMMENT
@AS
@YES
def reject_report(number: int, comment: str, person: str, *, yes: bool) -> None:
    """Reject a report, and release its holds."""
    with caller_as(person) as caller:
        confirm_at_terminal(f"This rejects {_report_line(_get_report(caller, number))}.", yes=yes)
        _decide_report(caller, number=number, state="REPORT_STATE_REJECTED", comment=comment)


def _decide_report(caller: calls.Caller, **fields: Any) -> None:
    _print_report(_ask_about_report(caller, "DecideFraudReport", **fields).report)


@report.command("return")
@_NUMBER
@AS
def return_held(number: int, person: str) -> None:
    """Propose to return the held money to the victim."""
    with caller_as(person) as caller:
        answer = _ask_about_report(caller, "ProposeFraudPayout", number=number)
        output.result(proposals.pending_report("The return", answer.proposal_id))


@report.command()
@_NUMBER
@click.option("--amount", help="The default is all that is lost and not held.")
@AS
def reimburse(number: int, amount: str | None, person: str) -> None:
    """Propose to pay the victim from the operator's fund."""
    with caller_as(person) as caller:
        minor = None if amount is None else parse_amount_minor(amount, CURRENCIES[_get_report(caller, number).currency])

        answer = _ask_about_report(caller, "ProposeFraudPayout", number=number, reimburses=True, amount_minor=minor)
        output.result(proposals.pending_report("The reimbursement", answer.proposal_id))


def _ask_about_report(caller: calls.Caller, method: str, **fields: Any) -> Any:
    from kibubu.fraud_reports.v1 import fraud_reports_pb2

    request = getattr(fraud_reports_pb2, f"{method}Request")(**fields)
    if hasattr(request, "request_id"):
        request.request_id = new_id()
    return calls.ask_leader(caller, request)


def _get_report(caller: calls.Caller, number: int) -> Any:
    if not (answer := _ask_about_report(caller, "GetFraudReport", number=number)).found:
        raise KibubuError(f"there is no fraud report {number}")
    return answer.report


def _amounts(one: Any, *names: str) -> str:
    return ", ".join(f"{money(one.currency, getattr(one, f'{name}_minor'))} {name}" for name in names)


def _report_line(one: Any) -> str:
    what = "report {number} ({kind}, {state}) by {name} (#{account_number})".format_map(fields_of(one))
    return f"{what}: {_amounts(one, 'disputed', 'held')}"


def _print_report(one: Any) -> None:
    steps = (
        f"{'  ' * step.depth}{step.receipt} {money(one.currency, step.amount_minor)} from #{step.from_account} to "
        f"{step.to_name} (#{step.to_account}), "
        + ("cancelled" if step.is_cancelled else f"{money(one.currency, step.held_minor)} held")
        for step in one.path
    )
    recovered = _amounts(one, "cancelled", "returned", "reimbursed")
    totals = f"{recovered}, {money(one.currency, one.lost_minor)} not recovered"  # This includes the held money.
    output.result("\n".join([_report_line(one), totals, *steps]), **fields_of(one))


@click.group(commands=[*DEPLOYMENT_COMMANDS, *TRAINING_COMMANDS, import_labels, report])
def fraud() -> None:
    """Review held payments, and manage the fraud model.

    These commands also manage labels and thresholds, and simulate, train, evaluate and deploy models.
    """


@fraud.command()
@number_option("--size", within=(1, 500), default=50, help="The number of payments to list.")
def queue(*, size: int) -> None:
    """List held payments, oldest first."""
    with caller_as(OPERATOR) as caller:
        report = review.queue(caller, size)
    output.wide_result(report, 180)
    output.result(f"{report.fields['waiting_total']} waiting")


@fraud.command()
@_PAYMENT
def show(*, payment: bytes) -> None:
    """Show a held payment and why it is held.

    The earlier activity of both accounts is shown too.
    """
    with caller_as(OPERATOR) as caller:
        shown = review.show(caller, payment)
    output.wide_result(shown, 140, highlight=False, markup=False)


@fraud.command(short_help="Release a held payment to its payee.")
@_VERDICT_OPTIONS
def release(*, payment: bytes, person: str, comment: str, yes: bool) -> None:
    """Release a held payment, so that the payee receives the money."""
    _decide(payment, person, comment, release=True, yes=yes)


@fraud.command(short_help="Reject a held payment.")
@_VERDICT_OPTIONS
def reject(*, payment: bytes, person: str, comment: str, yes: bool) -> None:
    """Reject a held payment, so that the money stays with the payer."""
    _decide(payment, person, comment, release=False, yes=yes)


def _decide(payment: bytes, person: str, comment: str, *, release: bool, yes: bool) -> None:
    from kibubu.review.v1 import review_pb2

    verdict = review_pb2.VERDICT_RELEASE if release else review_pb2.VERDICT_REFUSE
    with caller_as(person) as caller:
        confirm_at_terminal(lambda: review.decision_plan(caller, payment, release=release), yes=yes)
        output.result(review.decide(caller, payment, verdict, person, comment))


@fraud.command()
@click.argument("name")
@click.option("--remove", is_flag=True, help="Remove this analyst's login and end their sessions.")
@YES
def analyst(*, name: str, remove: bool, yes: bool) -> None:
    """Create a token login for a fraud analyst.

    The token alone gives access to the console's held payments. It is printed once, is stored nowhere, and replaces the
    analyst's previous token. For a login with a second factor, use `kibubu console invite`.
    """
    from kibubu_shared.admin.access.certificate_authority import CertificateError

    with expected(console_users.ConsoleUserError, CertificateError, LayoutError):
        layout = existing_layout() if os.environ.get(CLUSTER_VARIABLE) else layout_from_environment()
        path = check_user_files(layout).analysts_file
        own = console_users.folder_of(path)
        if remove:
            confirm_at_terminal(f"This ends the logins of {name} and revokes their certificate.", yes=yes)
            since = credentials.revocation_cutoff(certificates.TlsPaths(path, own / f"{name}.crt", path))
            console_users.remove_analyst(path, name)
            output.result(f"{name} may no longer log in", name=name, removed=True)
            try:
                with caller_as(OPERATOR) as caller:
                    output.result(credentials.revoke_certificate(caller, f"analyst/{name}", since, OPERATOR))
            except click.ClickException as error:
                again = f"{command_name()} certificate revoke analyst/{name}"
                raise click.ClickException(f"{error.message}\n  nodes still accept it; run: {again}") from error
            return
        token = console_users.new_analyst_token(path, name)
        certificates.issue_with_password(layout.certificates, own, console_users.ANALYST, name, token)
        output.result(token, name=name, token=token)


@fraud.command("label", short_help="Label a payment as fraudulent or honest.")
@_PAYMENT
@click.argument("verdict", type=click.Choice(["fraud", "honest"]))
@click.option(
    "--source",
    type=click.Choice(["customer_report", "confirmed", "reversal"]),
    default="customer_report",
    help="Where the label comes from.",
)
@click.option("--comment", default="", help="A comment, stored in the ledger.")
@AUTHOR
@AS
def label_payment(*, payment: bytes, verdict: str, source: str, comment: str, author: str, person: str) -> None:
    """Record whether a payment turned out to be fraudulent or honest, regardless of the decision at the time."""
    with caller_as(person) as caller:
        output.result(labels.label(caller, payment, verdict, source, comment, author or person), payment_id=payment)


@fraud.command("labels")
@number_option("--mature-days", within=(0, 3_650), default=0, help="Only labels at least this old.")
@click.option(
    "--output",
    "file",
    type=click.Path(dir_okay=False, allow_dash=True),
    default="-",
    help="Write to this CSV file instead of the screen.",
)
def list_labels(*, mature_days: int, file: str) -> None:
    """List the labels of payments.

    Labels come from analysts' verdicts and from later reports.
    """
    until_ns = time.time_ns() - mature_days * labels.DAY_NS if mature_days else 0
    with caller_as(OPERATOR) as caller:
        found = progress.counted("labels read", labels.labels(caller, until_ns))
        if output.is_json() and file == "-":
            output.result(labels=list(found))
            return
        with contextlib.nullcontext(sys.stdout) if file == "-" else Path(file).open("w", encoding="utf-8") as opened:
            count = labels.write_csv(found, opened)
    output.result(file=file, label_count=count)
    click.echo(f"{count} labels", err=True)


@fraud.group()
def thresholds() -> None:
    """Show or change the fraud check's thresholds.

    All nodes use the same costs and thresholds, and every version is kept.
    """


def _sidecars() -> tuple[str, ...]:
    try:
        return existing_layout().fraud_addresses
    except LayoutError:  # A cluster file does not have to list any sidecar.
        return ()


@thresholds.command("show")
@IN_CURRENCY
def show_thresholds(currency: str) -> None:
    """Show the current thresholds."""
    with caller_as(OPERATOR) as caller:
        output.result(models.show_thresholds(caller, _sidecars(), currency))


@thresholds.command("set", short_help="Change thresholds, given as NAME=VALUE.")
@click.argument("changes", nargs=-1, required=True, metavar="NAME=VALUE...")
@AUTHOR
@AS
@YES
@IN_CURRENCY
def set_thresholds(*, currency: str, changes: tuple[str, ...], author: str, person: str, yes: bool) -> None:
    """Change thresholds, given as NAME=VALUE. The others stay.

    The change applies from the next payment, on every node. With --currency, an amount is set only for that currency.
    """
    is_named = click.get_current_context().get_parameter_source("currency") is not ParameterSource.DEFAULT
    with caller_as(person) as caller:
        confirm_at_terminal(f"This sets {', '.join(changes)} for every payment from now on.", yes=yes)
        who = author or person
        output.result(models.change_thresholds(caller, changes, who, _sidecars(), currency, only_currency=is_named))


fraud.add_command(alias(reject, "refuse"))
