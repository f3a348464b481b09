"""Defines `kibubu fraud`, the commands for fraud analysts and for managing the model."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from pathlib import Path

import click
from click.core import ParameterSource

from cluster import output
from cluster.commands import fraud_reports
from cluster.commands.aliases import alias
from cluster.commands.fraud_models import change_mode, change_model, show_impact
from cluster.commands.fraud_training import choose_band, evaluate_model, simulate_town, train_model, try_model
from cluster.commands.imports import import_labels
from cluster.commands.shared_options import AS, AUTHOR, ID, IN_CURRENCY, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout, layout_from_environment
from kibubu_shared.admin import progress
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.layout import CLUSTER_VARIABLE, OPERATOR, LayoutError


@click.group()
def fraud() -> None:
    """Review held payments, and manage the fraud model.

    These commands also manage labels and thresholds, and simulate, train, evaluate and deploy models.
    """


@fraud.command()
@click.option(
    "--size", type=click.IntRange(1, 500), default=50, show_default=True, help="The number of payments to list."
)
def queue(*, size: int) -> None:
    """List held payments, oldest first."""
    from cluster.fraud import review

    with caller_as(OPERATOR) as caller:
        report = review.queue(caller, size)
    output.wide_result(report, 180)
    output.result(f"{report.fields['waiting_total']} waiting")


@fraud.command()
@click.argument("payment", type=ID)
def show(*, payment: bytes) -> None:
    """Show a held payment and why it is held.

    The earlier activity of both accounts is shown too.
    """
    from cluster.fraud import review

    with caller_as(OPERATOR) as caller:
        shown = review.show(caller, payment)
    output.wide_result(shown, 140, highlight=False, markup=False)


@fraud.command(short_help="Release a held payment to its payee.")
@click.argument("payment", type=ID)
@AS
@click.option("--comment", default="", help="A short reason, stored in the ledger.")
@YES
def release(*, payment: bytes, person: str, comment: str, yes: bool) -> None:
    """Release a held payment, so that the payee receives the money."""
    _decide(payment, person, comment, release=True, yes=yes)


@fraud.command(short_help="Reject a held payment.")
@click.argument("payment", type=ID)
@AS
@click.option("--comment", default="", help="A short reason, stored in the ledger.")
@YES
def reject(*, payment: bytes, person: str, comment: str, yes: bool) -> None:
    """Reject a held payment, so that the money stays with the payer."""
    _decide(payment, person, comment, release=False, yes=yes)


def _decide(payment: bytes, person: str, comment: str, *, release: bool, yes: bool) -> None:
    from kibubu.review.v1 import review_pb2

    from cluster.fraud import review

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
    from cluster.host.plan_state import INSTALL_BUNDLES_HINT, require_plan_folder
    from cluster.operations import revoked_certificates
    from kibubu_shared.admin.access.analyst_tokens import new_token, remove_analyst
    from kibubu_shared.admin.access.certificate_authority import CertificateError
    from kibubu_shared.admin.access.certificates import TlsPaths, issue_with_password
    from kibubu_shared.admin.access.console_users import ANALYST, ConsoleUserError, folder_of

    try:
        layout = existing_layout() if os.environ.get(CLUSTER_VARIABLE) else layout_from_environment()
        require_plan_folder(layout)
        if not layout.is_local:
            click.echo(f"to apply this change to the console, {INSTALL_BUNDLES_HINT}", err=True)
        path = layout.analysts_file
        if remove:
            confirm_at_terminal(f"This ends the logins of {name} and revokes their certificate.", yes=yes)
            own = folder_of(path)
            since = revoked_certificates.revocation_cutoff(TlsPaths(path, own / f"{name}.crt", path))
            remove_analyst(path, name)
            output.result(f"{name} may no longer log in", name=name, removed=True)
            try:
                with caller_as(OPERATOR) as caller:
                    output.result(revoked_certificates.revoke(caller, f"analyst/{name}", since, OPERATOR))
            except click.ClickException as error:
                again = f"{command_name()} certificate revoke analyst/{name}"
                raise click.ClickException(f"{error.message}\n  nodes still accept it; run: {again}") from error
            return
        token = new_token(path, name)
        issue_with_password(layout.certificates, folder_of(path), ANALYST, name, token)
        output.result(token, name=name, token=token)
    except (ConsoleUserError, CertificateError, LayoutError) as error:
        raise click.ClickException(str(error)) from error


@fraud.command("label", short_help="Label a payment as fraudulent or honest.")
@click.argument("payment", type=ID)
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
    from cluster.operations import labels

    with caller_as(person) as caller:
        output.result(labels.label(caller, payment, verdict, source, comment, author or person), payment_id=payment)


@fraud.command("labels")
@click.option(
    "--mature-days", type=click.IntRange(0, 3_650), default=0, show_default=True, help="Only labels at least this old."
)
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
    from cluster.operations import labels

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
    from cluster.fraud import thresholds as settings

    with caller_as(OPERATOR) as caller:
        output.result(settings.show(caller, _sidecars(), currency))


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
    from cluster.fraud import thresholds as settings

    is_named = click.get_current_context().get_parameter_source("currency") is not ParameterSource.DEFAULT
    with caller_as(person) as caller:
        confirm_at_terminal(f"This sets {', '.join(changes)} for every payment from now on.", yes=yes)
        output.result(settings.change(caller, changes, author or person, _sidecars(), currency, only_currency=is_named))


fraud.add_command(evaluate_model)
fraud.add_command(choose_band)
fraud.add_command(try_model)
fraud.add_command(simulate_town)
fraud.add_command(train_model)
fraud.add_command(change_model)
fraud.add_command(change_mode)
fraud.add_command(show_impact)
fraud.add_command(import_labels)
fraud.add_command(fraud_reports.report)
fraud.add_command(alias(reject, "refuse"))
