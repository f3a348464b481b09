"""Prints batches and writes them to files.

Names and references are untrusted text, so they are never interpreted as terminal markup or spreadsheet formulas.
"""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import click
from kibubu.bulk.v1 import bulk_pb2
from rich.table import Table
from rich.text import Text

from cluster import output
from cluster.output import fields_of
from kibubu_client.country_clock import clock_of
from kibubu_client.currencies import currency_of
from kibubu_shared.admin import batches
from kibubu_shared.admin.atomic_file import atomic_path
from kibubu_shared.admin.batches import BatchPreview
from kibubu_shared.admin.command_name import command_name
from kibubu_shared.admin.money import money, plain
from kibubu_shared.tables.table import for_spreadsheet
from kibubu_shared.tables.values import as_text

_NUMBERS = ("row", "rows", "amount", "before", "total")


def table_of(titles: Sequence[str], lines: Iterable[Sequence[str]]) -> Table:
    table = Table()
    for title in titles:
        table.add_column(title, justify="right" if title in _NUMBERS else "left", overflow="fold")
    for line in lines:
        table.add_row(*(Text("".join(filter(str.isprintable, cell))) for cell in line))
    return table


def batch_text(batch: bulk_pb2.Batch) -> str:
    return f"{batch.batch_id}: {batch.rows:,} rows, {money(batch.currency, batch.total_minor)} from {batch.payer}"


def print_batch(batch: bulk_pb2.Batch) -> None:
    clock = clock_of(batch.currency)
    output.result(f"{batch_text(batch)}, {batches.STATES[batch.state]}", batch=batch)
    output.result(f"  submitted by {batch.maker} on {clock.local(batch.submit_time_ns):%d/%m/%Y %H:%M:%S}")
    if batch.checker:
        state = batches.STATES[batch.state]
        output.result(f"  {state} by {batch.checker} on {clock.local(batch.decide_time_ns):%d/%m/%Y %H:%M:%S}")
    output.result(f"  digest {batch.digest}")


def print_tally(batch: bulk_pb2.Batch, tally: batches.BatchProgress) -> None:
    output.result(
        f"{tally.paid:,} of {batch.rows:,} rows paid: {money(batch.currency, tally.paid_minor)} and fees of"
        f" {currency_of(batch.currency).plain(tally.fees_minor)}",
        tally=tally,
    )
    for status, count in sorted(tally.statuses.items()):
        if status != "ok":
            output.result(f"  {count:,} {status}")
    unpaid = batch.rows - tally.paid - tally.statuses[batches.PAID_ELSEWHERE]
    if unpaid and batch.state == bulk_pb2.BATCH_STATE_APPROVED:
        output.result(f"  to retry these rows once the cause is fixed: {command_name()} bulk resume {batch.batch_id}")
    if unpaid > tally.statuses[batches.NOT_PAID_YET]:
        output.result(
            f"  to export the refused rows for correction: {command_name()} bulk show {batch.batch_id} "
            "--errors FILE.csv"
        )


def row_fields(one: bulk_pb2.RowOutcome) -> dict[str, Any]:
    return fields_of(one.row) | {
        "name": batches.name_of(one),
        "status": batches.status_of(one),
        "expected_status": one.prospect.status_name or None,
        "fee_minor": one.outcome.fee_minor if one.decided else one.prospect.fee_minor,
        "receipt": one.outcome.receipt,
    }


def review_fields(review: BatchPreview) -> dict[str, Any]:
    return {
        "due_minor": sum(one.row.amount_minor for one in review.due),
        "fees_minor": sum(one.prospect.fee_minor for one in review.due),
        "rows": [row_fields(one) for one in review.rows],
        "compared_with": [one.batch_id for one in review.compared],
        "people": [one._asdict() | {"change": one.change} for one in review.people],
    }


def print_rows(batch: bulk_pb2.Batch, rows: Iterable[bulk_pb2.RowOutcome]) -> None:
    text = currency_of(batch.currency).plain
    lines = (
        (str(one.row.row), one.row.payee, batches.name_of(one), text(one.row.amount_minor), one.row.reference,
         _outlook(one), one.outcome.receipt)
        for one in rows
    )  # fmt: skip
    output.console().print(table_of(("row", "phone", "name", "amount", "reference", "outcome", "receipt"), lines))


def _outlook(one: bulk_pb2.RowOutcome) -> str:
    is_unpayable = not one.decided and one.prospect.status_name not in ("ok", "")
    return f"would be {one.prospect.status_name}" if is_unpayable else batches.status_of(one)


def print_review(review: BatchPreview, available_minor: int, shown: int) -> None:
    batch, due = review.batch, review.due
    if not review.rows[0].HasField("prospect"):
        click.echo("! the leader runs an older release, which reports no names or fees and does not look for repeats")
    sum_minor, fees_minor = sum(one.row.amount_minor for one in due), sum(one.prospect.fee_minor for one in due)
    click.echo(
        f"to pay: {money(batch.currency, sum_minor)} and fees of {money(batch.currency, fees_minor)}; the account has"
        f" {money(batch.currency, available_minor)}{', too little' if sum_minor + fees_minor > available_minor else ''}"
    )
    for what, rows in (
        ("rows, the largest first", sorted(review.rows, key=lambda one: -one.row.amount_minor)),
        ("rows cannot be paid at present", review.unpayable()),
        ("rows are for payees who appear more than once", review.doubles()),
    ):
        if rows:
            click.echo(f"{len(rows):,} {what}{_cut(len(rows), shown)}")
            print_rows(batch, rows[:shown])
    _print_differences(review, shown)


def _print_differences(review: BatchPreview, shown: int) -> None:
    if not review.compared:
        click.echo("this payer has no earlier batch to compare with")
        return
    letters, counts = review.batch.currency, Counter(one.change for one in review.people)
    click.echo(
        f"against {money(letters, sum(one.before_minor for one in review.people))} paid by"
        f" {', '.join(one.batch_id for one in review.compared)}:"
        f" {', '.join(f'{count:,} {change}' for change, count in sorted(counts.items()))}"
    )
    text = currency_of(letters).plain
    for change in sorted(counts.keys() - {"the same"}):
        people = [one for one in review.people if one.change == change]
        click.echo(f"{change}{_cut(len(people), shown)}")
        lines = ((one.phone, one.name, text(one.before_minor), text(one.amount_minor)) for one in people[:shown])
        output.console().print(table_of(("phone", "name", "before", "amount"), lines))


def _cut(count: int, shown: int) -> str:
    return f" ({shown:,} are shown; for more: {command_name()} bulk review --rows, --csv):" if count > shown else ":"


def repeat_lines(batch: bulk_pb2.Batch, repeats: Iterable[bulk_pb2.Repeat]) -> str:
    return "\n".join(
        f"! row {one.row.row}, {money(batch.currency, one.row.amount_minor)} to {one.row.payee}: batch {one.batch_id}"
        f" pays this person already, in row {one.its_row}"
        for one in repeats
    )


def write_people(path: Path, review: BatchPreview) -> None:
    currency = currency_of(review.batch.currency)
    lines = (
        (for_spreadsheet(one.phone), one.name, plain(one.before_minor, currency), plain(one.amount_minor, currency),
         one.change)
        for one in review.people
    )  # fmt: skip
    _write(path, ("phone", "name", "before", "now", "change"), lines)


def write_unpaid(path: Path, batch: bulk_pb2.Batch, refused: Iterable[bulk_pb2.RowOutcome]) -> None:
    currency = currency_of(batch.currency)
    lines = ((one.row.payee, plain(one.row.amount_minor, currency), one.row.reference) for one in refused)
    _write(path, ("phone", "amount", "reference"), lines, "utf-8")


def write_errors(path: Path, batch: bulk_pb2.Batch, refused: Iterable[bulk_pb2.RowOutcome]) -> None:
    currency = currency_of(batch.currency)
    lines = (
        (one.outcome.status_name, one.row.corrects or f"{batch.batch_id}/row-{one.row.row}",
         for_spreadsheet(one.row.payee), plain(one.row.amount_minor, currency), one.row.reference)
        for one in refused
    )  # fmt: skip
    _write(path, ("problem", "corrects", "phone", "amount", "reference"), lines)


def _write(path: Path, titles: Sequence[str], lines: Iterable[Sequence[str]], encoding: str = "utf-8-sig") -> None:
    with atomic_path(path) as partial, partial.open("w", encoding=encoding, newline="") as file:
        writer = csv.writer(file)
        writer.writerow(titles)
        writer.writerows([as_text(cell) for cell in line] for line in lines)
