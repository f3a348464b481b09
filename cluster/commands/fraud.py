"""`kibubu fraud`: the model's commands and the analyst's. Their parts are imported when they run."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING, TextIO

import click
from rich.console import Console
from rich.table import Table

from cluster.commands.fraud_models import change_mode, change_model, show_impact
from cluster.commands.imports import import_labels
from cluster.commands.person import AS, AUTHOR, ID, caller_as
from cluster.layout import LayoutError, existing_layout, layout_from_environment
from cluster.setup.certificates import CertificateError
from cluster.setup.config_files import OPERATOR

if TYPE_CHECKING:
    from fraud.commands import Search


@click.group()
def fraud() -> None:
    """The fraud check: what is held, labels, costs, and the model: simulate, train, evaluate, take into use."""


@fraud.command("evaluate")
@click.option("--data", type=click.Path(path_type=Path), help="A history (Parquet); without it one is simulated.")
@click.option("--customers", type=click.IntRange(200, 1_000_000), default=10_000, show_default=True, help="Simulated.")
@click.option("--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="Simulated.")
@click.option("--seed", type=int, default=11, show_default=True)
@click.option("--leave-one-out/--no-leave-one-out", default=True, help="Train once more without each kind of fraud.")
@click.option("--output", type=click.Path(path_type=Path), default=Path("fraud-report"), show_default=True)
def evaluate_model(
    *, data: Path | None, customers: int, days: int, seed: int, leave_one_out: bool, output: Path
) -> None:
    """The model against rules alone, logistic regression and LightGBM, on the same days: a table and an HTML report."""
    from fraud.commands import evaluate

    try:
        header, *rows = evaluate(data, customers, days, seed, output, click.echo, leave_one_out=leave_one_out)
    except (ValueError, OSError) as error:
        raise click.ClickException(str(error)) from error
    table = Table(*header)
    for row in rows:
        table.add_row(*row)
    Console(width=120).print(table)


@fraud.command("bands")
@click.option("--data", type=click.Path(path_type=Path), help="A history (Parquet); without it one is simulated.")
@click.option("--customers", type=click.IntRange(200, 1_000_000), default=10_000, show_default=True, help="Simulated.")
@click.option("--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="Simulated.")
@click.option("--seed", type=int, default=11, show_default=True)
@click.option("--model", type=click.Path(path_type=Path), help="A folder; without it the shipped model.")
def choose_band(*, data: Path | None, customers: int, days: int, seed: int, model: Path | None) -> None:
    """Whom questions would reach, and what they would save, by cost and least probability: * are the defaults."""
    from fraud import commands

    try:
        header, *rows = commands.decide(data, customers, days, seed, model or commands.SHIPPED_MODEL)
    except (ValueError, OSError) as error:
        raise click.ClickException(str(error)) from error
    table = Table(*header)
    for row in rows:
        table.add_row(*row)
    Console(width=140).print(table)


@fraud.command("trial")
@click.option("--customers", type=click.IntRange(200, 200_000), default=30_000, show_default=True, help="Simulated.")
@click.option("--seed", type=click.IntRange(0), default=1_007, show_default=True)
@click.option("--model", type=click.Path(path_type=Path), help="A folder; without it the shipped model.")
@click.option("--beside", type=click.Path(path_type=Path), help="Another one; without it that of release 0.1.0.")
@click.option("--curve", is_flag=True, help="Also at other shares of fraud, and if people answered otherwise.")
def try_model(*, customers: int, seed: int, model: Path | None, beside: Path | None, curve: bool) -> None:
    """What thieves who know the rules get away with, and whom the check meets among honest people, in one town."""
    from fraud.commands import try_models
    from fraud.model import FIRST, SHIPPED

    folders = [model or SHIPPED, beside or FIRST]
    try:
        tables = try_models(folders, customers, seed, with_curve=curve)
    except (ValueError, OSError) as error:
        raise click.ClickException(str(error)) from error
    for header, *rows in tables:
        table = Table(*header)
        for row in rows:
            table.add_row(*row)
        Console(width=160).print(table)


@fraud.command("simulate")
@click.option("--customers", type=click.IntRange(200, 5_000_000), default=20_000, show_default=True)
@click.option("--days", type=click.IntRange(10, 3_650), default=60, show_default=True)
@click.option("--seed", type=int, default=7, show_default=True)
@click.option("--output", type=click.Path(path_type=Path), default=Path("history.parquet"), show_default=True)
def simulate_town(*, customers: int, days: int, seed: int, output: Path) -> None:
    """A town of mobile-money users with thieves and swindlers in it, as Parquet for `train` and `evaluate`."""
    from fraud.commands import simulate_to

    try:
        simulate_to(output, customers, days, seed, click.echo)
    except (ValueError, OSError) as error:
        raise click.ClickException(str(error)) from error


@fraud.command("train")
@click.option(
    "--data", type=click.Path(path_type=Path),
    help="A history to learn from, or `ledger`: the running cluster's own; without it one is simulated.",
)  # fmt: skip
@click.option("--format", "form", type=click.Choice(["kibubu", "paysim"]), default="kibubu", show_default=True)
@click.option("--output", type=click.Path(path_type=Path), default=Path("fraud-model"), show_default=True)
@click.option("--seed", type=int, default=7, show_default=True)
@click.option("--customers", type=click.IntRange(200, 1_000_000), default=40_000, show_default=True, help="Simulated.")
@click.option("--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="Simulated.")
@click.option("--trials", type=click.IntRange(0, 1_000), default=0, help="So many settings more, drawn by the seed.")
@click.option("--tune-minutes", type=click.FloatRange(0, 10_000), default=0.0, help="Try settings for so long.")
@click.option("--allow-leaky", is_flag=True, help="Train although one feature alone gives fraud away.")
@click.option(
    "--label-maturity-days", type=click.FloatRange(0, 3_650), default=30.0, show_default=True,
    help="With --data ledger: younger payments count neither as fraud nor as honest.",
)  # fmt: skip
@click.option(
    "--history", type=click.Path(path_type=Path), default=Path("fraud-history"), show_default=True,
    help="With --data ledger: the folder of what was read; the next training goes on behind it.",
)  # fmt: skip
def train_model(
    *,
    data: Path | None,
    form: str,
    output: Path,
    seed: int,
    customers: int,
    days: int,
    trials: int,
    tune_minutes: float,
    allow_leaky: bool,
    label_maturity_days: float,
    history: Path,
) -> None:
    """Learn from the earlier time, report on the later, write the model with its card.

    Without --data the history is simulated; the defaults make the shipped model again."""
    from fraud.commands import Search, train_kibubu, train_paysim

    search = Search(trials, tune_minutes)
    try:
        if form == "paysim":
            if data is None:
                raise click.UsageError("--format paysim needs --data FILE")
            train_paysim(data, output, seed, click.echo, search, allow_leaky=allow_leaky)
        elif data == Path("ledger"):
            _train_on_ledger(history, label_maturity_days, seed, output, search, allow_leaky=allow_leaky)
        else:
            train_kibubu(data, customers, days, seed, output, click.echo, search, allow_leaky=allow_leaky)
    except (ValueError, OSError) as error:
        raise click.ClickException(str(error)) from error


def _train_on_ledger(
    folder: Path, maturity_days: float, seed: int, output: Path, search: Search, *, allow_leaky: bool
) -> None:
    from cluster.operations.fraud_history import ClusterLog
    from fraud.commands import train_ledger

    with caller_as(OPERATOR) as caller:
        log = ClusterLog(caller, existing_layout().api_addresses)
        train_ledger(log, folder, maturity_days, seed, output, click.echo, search, allow_leaky=allow_leaky)


@fraud.command()
@click.option("--size", type=click.IntRange(1, 500), default=50, show_default=True)
def queue(*, size: int) -> None:
    """The payments that are held, oldest first."""
    from cluster.operations import review

    with caller_as(OPERATOR) as caller:
        table, total = review.queue(caller, size)
    Console(width=180).print(table)
    click.echo(f"{total} waiting")


@fraud.command()
@click.argument("payment", type=ID)
def show(*, payment: bytes) -> None:
    """A held payment: why it is held, and what both accounts did before."""
    from cluster.operations import review

    with caller_as(OPERATOR) as caller:
        shown = review.show(caller, payment)
    Console(width=140).print(shown, highlight=False, markup=False)


@fraud.command()
@click.argument("payment", type=ID)
@AS
@click.option("--comment", default="", help="Why, in a few words; kept in the ledger.")
def release(*, payment: bytes, person: str, comment: str) -> None:
    """Let a held payment go where it was sent."""
    _decide(payment, person, comment, release=True)


@fraud.command()
@click.argument("payment", type=ID)
@AS
@click.option("--comment", default="", help="Why, in a few words; kept in the ledger.")
def refuse(*, payment: bytes, person: str, comment: str) -> None:
    """Leave a held payment's money with the payer."""
    _decide(payment, person, comment, release=False)


def _decide(payment: bytes, person: str, comment: str, *, release: bool) -> None:
    from kibubu.review.v1 import review_pb2

    from cluster.operations import review

    verdict = review_pb2.VERDICT_RELEASE if release else review_pb2.VERDICT_REFUSE
    with caller_as(person) as caller:
        click.echo(review.decide(caller, payment, verdict, person, comment))


@fraud.command()
@click.argument("name")
@click.option("--remove", is_flag=True, help="This analyst may no longer log in; open logins end.")
def analyst(*, name: str, remove: bool) -> None:
    """A login to the analysts' page and a certificate that it opens, by which nodes know who decides: prints a new
    token, which is kept nowhere else; an older one ends."""
    from cluster.operations import refused_certificates
    from cluster.setup.certificates import TlsPaths, make_analyst
    from fraud.review_page.analysts import AnalystError, folder_of, new_token, remove_analyst

    try:
        layout = layout_from_environment()
        path = layout.analysts_file
        if remove:
            own = folder_of(path)
            since = refused_certificates.good_from(TlsPaths(path, own / f"{name}.crt", path))
            remove_analyst(path, name)
            click.echo(f"{name} may no longer log in")
            try:
                with caller_as(OPERATOR) as caller:
                    click.echo(refused_certificates.withdraw(caller, f"analyst/{name}", since, OPERATOR))
            except click.ClickException as error:
                again = f"kibubu certificate withdraw analyst/{name}"
                raise click.ClickException(f"{error.message}\n  nodes still take the certificate: {again}") from error
            return
        token = new_token(path, name)
        make_analyst(layout.certificates, folder_of(path), name, token)
        click.echo(token)
    except (AnalystError, CertificateError, LayoutError) as error:
        raise click.ClickException(str(error)) from error


@fraud.command("label")
@click.argument("payment", type=ID)
@click.argument("verdict", type=click.Choice(["fraud", "honest"]))
@click.option("--source", type=click.Choice(["customer_report", "confirmed", "reversal"]), default="customer_report")
@click.option("--comment", default="", help="Kept in the ledger.")
@AUTHOR
@AS
def label_payment(*, payment: bytes, verdict: str, source: str, comment: str, author: str, person: str) -> None:
    """Say what a payment turned out to be, whatever was decided at the time."""
    from cluster.operations import labels

    with caller_as(person) as caller:
        click.echo(labels.label(caller, payment, verdict, source, comment, author or person))


@fraud.command("labels")
@click.option("--mature-days", type=click.IntRange(0, 3_650), default=0, show_default=True, help="Only labels so old.")
@click.option("--output", type=click.File("w"), default="-", help="A CSV file; without it the screen.")
def list_labels(*, mature_days: int, output: TextIO) -> None:
    """What payments turned out to be: analysts' verdicts, and what was said later."""
    from cluster.operations import labels

    until_ns = time.time_ns() - mature_days * labels.DAY_NS if mature_days else 0
    with caller_as(OPERATOR) as caller:
        count = labels.write_csv(labels.labels(caller, until_ns), output)
    click.echo(f"{count} labels", err=True)


@fraud.group()
def thresholds() -> None:
    """Costs and thresholds of the fraud check: the same on every node, every version kept."""


@thresholds.command("show")
def show_thresholds() -> None:
    """What is in force, and who set it."""
    from cluster.operations import thresholds as settings

    with caller_as(OPERATOR) as caller:
        click.echo(settings.show(caller))


@thresholds.command("set", short_help="Change some, as NAME=VALUE.")
@click.argument("changes", nargs=-1, required=True, metavar="NAME=VALUE...")
@AUTHOR
@AS
def set_thresholds(*, changes: tuple[str, ...], author: str, person: str) -> None:
    """Change some, as NAME=VALUE; the others stay. From the next payment on, on every node."""
    from cluster.operations import thresholds as settings

    with caller_as(person) as caller:
        click.echo(settings.change(caller, changes, author or person))


fraud.add_command(change_model)
fraud.add_command(change_mode)
fraud.add_command(show_impact)
fraud.add_command(import_labels)
