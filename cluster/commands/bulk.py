"""Defines `kibubu bulk`: one person submits a file of payments, another approves it, and each row is paid once."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.shared_options import AS, IN_CURRENCY, caller_as
from cluster.commands.table_options import ERRORS, FILE, as_saved, check_lines, hand_back
from cluster.confirmation import YES, ask_to, confirm_at_terminal
from cluster.errors import CommandError, repeatable_with
from kibubu_admin import progress
from kibubu_admin.command_name import command_name
from kibubu_admin.layout import OPERATOR
from kibubu_admin.money import money
from kibubu_admin.vocabulary import BATCH_ROWS_MAX
from kibubu_client.country_clock import clock_of
from kibubu_process.small_calls import collect_seldom

if TYPE_CHECKING:
    from kibubu.bulk.v1 import bulk_pb2

    from kibubu_admin.bulk.preview import BatchPreview
    from kibubu_admin.bulk.submission import Submission
    from kibubu_admin.calls import Caller
    from kibubu_tables.table import Saved

LEFT_OUT_SHOWN_MAX = 20
_NEW_FILE = click.Path(dir_okay=False, path_type=Path)
_SHOWN = click.option(
    "--rows", "shown", type=click.IntRange(0, BATCH_ROWS_MAX), default=20, show_default=True, help="How many to show."
)
_AGAINST = click.option("--against", multiple=True, help="Compare with this batch instead of last month's.")


@click.group()
def bulk() -> None:
    """Submit, review and approve bulk payments.

    A batch holds many payments from one business. One person submits it, and another approves it.
    """
    collect_seldom()  # A batch can create a million long-lived objects, so garbage collection would waste time.


@bulk.command()
@FILE
@click.option("--from", "payer", required=True, help="Who pays: till:123456 or paybill:888880.")
@click.option("--id", "batch_id", default="", help="Small letters, digits and -; without it one is made.")
@click.option("--allow-duplicates", is_flag=True, help="The same number may be on more lines than one.")
@IN_CURRENCY
@ERRORS
@as_saved
@AS
def submit(
    file: Path, payer: str, batch_id: str, currency: str, errors: Path | None, saved: Saved, person: str, *,
    allow_duplicates: bool,
) -> None:  # fmt: skip
    """Submit a batch of payments for approval.

    FILE is a table (CSV or .xlsx) with the columns phone, amount and reference. Nothing is paid yet."""
    import secrets

    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches
    from kibubu_admin.bulk.submission import Submission
    from kibubu_admin.tables.salaries import CORRECTS, read_salaries
    from kibubu_tables.problems import TableError

    chosen = batch_id or f"{clock_of(currency).date_of(time.time_ns()):%Y%m%d}-{secrets.token_hex(3)}"
    key, _, number = payer.replace(" ", "").partition(":")
    with caller_as(person, TableError) as caller:
        salaries = read_salaries(file, currency, saved, allow_duplicates=allow_duplicates)
        submission = Submission(caller, chosen, f"{key.lower()}:{number}", currency, salaries)
        _check(submission, file, errors)
        with repeatable_with(chosen):
            batch = submission.submit()
        with repeatable_with(chosen, has_begun=True):
            repeats = batches.repeats_of(caller, chosen)
        views.print_batch(batch)
        table = salaries.table
        hand_back(table, errors, {CORRECTS: lambda line: table.text(line, CORRECTS) or f"{chosen}/line-{line.number}"})
    for note in salaries.notes:
        click.echo(note)
    if repeats:
        click.echo(views.repeat_lines(batch, repeats))
    output.result(
        f"somebody else approves it: {command_name()} bulk approve {chosen} --as NAME",
        notes=salaries.notes,
        repeats=repeats,
    )


def _check(submission: Submission, file: Path, errors: Path | None) -> None:
    """Validate the rows, or raise TableError. This must precede the first upload, which uses up the batch's ID."""
    from kibubu_tables.problems import TableError

    table = submission.salaries.table
    if errors is not None or submission.has_many_pages():
        submission.validate()
    if not submission.salaries.good():
        raise table.error() if table.problems else TableError("the file has no rows")
    check_lines(table, file, errors)


@bulk.command()
@click.argument("batch_id")
@_AGAINST
@_SHOWN
@click.option("--csv", "csv_file", type=_NEW_FILE, help="Write every person, with both sums, to this file.")
@AS
def review(batch_id: str, against: Sequence[str], shown: int, csv_file: Path | None, person: str) -> None:
    """Review a batch before deciding it.

    This shows names, totals and the differences from last month. It changes nothing.
    """
    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches

    with caller_as(person) as caller:
        found = _reviewed(caller, batches.batch_of(caller, batch_id), against, shown)
        if csv_file is not None:
            views.write_people(csv_file, found)


def _reviewed(caller: Caller, batch: bulk_pb2.Batch, against: Sequence[str], shown: int) -> BatchPreview:
    from cluster.commands import bulk_views as views
    from cluster.operations import document_preview
    from kibubu_admin.bulk import batches
    from kibubu_admin.bulk.preview import payer_of, review_of

    found = review_of(caller, batch, against)
    views.print_batch(batch)
    funds_minor, repeats = payer_of(caller, batch).available_minor, batches.repeats_of(caller, batch.batch_id)
    if output.is_json():
        output.result(review=views.review_fields(found), available_minor=funds_minor, repeats=repeats)
    if not output.is_json() or document_preview.somebody_is_there():
        views.print_review(found, funds_minor, shown)
    if repeats:
        click.echo(views.repeat_lines(batch, repeats))
    return found


@bulk.command()
@click.argument("batch_id")
@click.option("--run/--no-run", default=True, help="Pay it at once.")
@click.option(
    "--pay-again/--refuse-repeats",
    default=None,
    help="Where another batch has the same rows. Without either a person is refused, and a script is warned.",
)
@click.option("--yes", is_flag=True, help="Do not ask; a script is never asked.")
@_AGAINST
@_SHOWN
@AS
def approve(
    batch_id: str, against: Sequence[str], shown: int, person: str, *, run: bool, pay_again: bool | None, yes: bool
) -> None:
    """Approve and pay a batch.

    The command shows the review, asks for confirmation and pays. The approver must not be the person who submitted the
    batch.
    """
    from kibubu.bulk.v1 import bulk_pb2

    from cluster.commands import bulk_views as views
    from cluster.operations import document_preview
    from kibubu_admin.bulk import batches

    with caller_as(person) as caller:
        batch = batches.batch_of(caller, batch_id)
        if batch.state == bulk_pb2.BATCH_STATE_SUBMITTED:
            _reviewed(caller, batch, against, shown)
            if not yes and document_preview.somebody_is_there():
                ask_to(f"approve {money(batch.currency, batch.total_minor)}")
        if pay_again is None:  # A script may pay the same wages every week, and cannot confirm that.
            pay_again = not (batch.corrects or document_preview.somebody_is_there())
        views.print_batch(_decided(caller, batch, approve=True, refuse_repeats=not pay_again))
        if run:
            with repeatable_with(batch_id, has_begun=True, how=_how_to_go_on(batch_id)):
                _run(caller, batch_id)


@bulk.command()
@click.argument("batch_id")
@AS
@YES
def reject(batch_id: str, person: str, *, yes: bool) -> None:
    """Reject a batch.

    A rejection is permanent. Submit the correct rows again as a new batch."""
    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches

    with caller_as(person) as caller:
        batch = batches.batch_of(caller, batch_id)
        confirm_at_terminal(f"This rejects for ever {views.batch_text(batch)}.", yes=yes)
        views.print_batch(_decided(caller, batch, approve=False))


def _decided(caller: Caller, batch: bulk_pb2.Batch, *, approve: bool, refuse_repeats: bool = False) -> bulk_pb2.Batch:
    from kibubu.bulk.v1 import bulk_pb2, bulk_pb2_grpc

    from kibubu_admin.bulk import batches

    request = bulk_pb2.DecideBatchRequest(
        batch_id=batch.batch_id, approve=approve, digest=batch.digest, refuse_repeats=refuse_repeats
    )
    answer = caller.leader(lambda c: bulk_pb2_grpc.BulkServiceStub(c).DecideBatch, request)
    batches.check(answer.status)
    return answer.batch


@bulk.command(short_help="Pay the rows of a batch that are still unpaid.")
@click.argument("batch_id")
@click.option("--all", "every", is_flag=True, help="Also refused rows that a later batch has, too.")
@AS
@YES
def resume(batch_id: str, person: str, *, every: bool, yes: bool) -> None:
    """Pay the unpaid rows of a batch, including refused ones. This is safe to repeat: each row is paid once."""
    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches

    risk = " With --all, whoever is also in a later batch may be paid twice." if every else ""
    with caller_as(person) as caller:
        batch = batches.batch_of(caller, batch_id)
        confirm_at_terminal(f"This pays what is unpaid of {views.batch_text(batch)}.{risk}", yes=yes)
        with repeatable_with(batch_id, how=_how_to_go_on(batch_id)):
            _run(caller, batch_id, every=every)


def _how_to_go_on(batch_id: str) -> str:
    return f"to go on: {command_name()} bulk resume {batch_id}"


def _run(caller: Caller, batch_id: str, *, every: bool = False) -> None:
    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches

    batch = batches.batch_of(caller, batch_id)
    left_out = {} if every else batches.submitted_again(caller, batch)
    for row, later in sorted(left_out.items())[:LEFT_OUT_SHOWN_MAX]:
        click.echo(f"row {row} was refused and is in batch {later}, too: it is left to that one (--all pays it here)")
    output.result("paying", batch=batch)
    with progress.bar("rows", batch.rows) as bar:
        try:
            tally = batches.run(caller, batch, lambda so_far: bar.advance(so_far.rows - bar.done), left_out)
        except batches.BatchStoppedError as error:
            raise CommandError(f"{error}\n  {_how_to_go_on(batch_id)}", id=batch_id) from error
    views.print_tally(batch, tally)


@bulk.command()
@click.argument("batch_id")
@_SHOWN
@click.option("--errors", type=_NEW_FILE, help="Write what was refused as a CSV to mend and submit: each is paid once.")
@click.option("--unpaid", type=_NEW_FILE, help="The same as a plain list, whose rows are not tied to these.")
def show(batch_id: str, shown: int, errors: Path | None, unpaid: Path | None) -> None:
    """Show a batch, its progress and the result of each row."""
    from kibubu.bulk.v1 import bulk_pb2

    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches

    with caller_as(OPERATOR) as caller:
        batch = batches.batch_of(caller, batch_id)
        rows = list(batches.outcomes(caller, batch, with_prospects=batch.state == bulk_pb2.BATCH_STATE_SUBMITTED))
        views.print_batch(batch)
        tally = batches.BatchProgress()
        for one in rows:
            tally.add(one)
        views.print_tally(batch, tally)
        if output.is_json():
            output.result(rows=[views.row_fields(one) for one in rows])
        else:
            views.print_rows(batch, rows[:shown])
        refused = [one for one in rows if batches.is_refused(one)]  # Rows not tried yet are left to `resume`.
        if errors is not None:
            views.write_errors(errors, batch, refused)
            output.result(f"{len(refused):,} rows in {errors}", errors_file=errors)
        if unpaid is not None:
            views.write_unpaid(unpaid, batch, refused)
            output.result(f"{len(refused):,} rows in {unpaid}", unpaid_file=unpaid)
            click.echo("  (do not resume this batch once the corrected one is approved)")


@bulk.command("list")
def list_batches() -> None:
    """List all batches by ID."""
    from cluster.commands import bulk_views as views
    from kibubu_admin.bulk import batches

    with caller_as(OPERATOR) as caller:
        found = list(batches.all_batches(caller))
    lines = [
        (one.batch_id, f"{one.rows:,}", money(one.currency, one.total_minor), one.payer, batches.STATES[one.state],
         one.maker, one.checker)
        for one in found
    ]  # fmt: skip
    output.result(views.table_of(("batch", "rows", "total", "from", "state", "maker", "checker"), lines), batches=found)
