"""Defines `kibubu fraud simulate`, `train`, `evaluate`, `bands` and `trial`, which train and evaluate models."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.fraud_models import print_tables
from cluster.commands.shared_options import caller_as
from cluster.environment import existing_layout
from cluster.errors import expected
from kibubu_shared.admin import progress
from kibubu_shared.admin.layout import OPERATOR

if TYPE_CHECKING:
    from fraud.commands import Search


@click.command("evaluate")
@click.option(
    "--data", type=click.Path(path_type=Path), help="A payment history in Parquet. By default one is simulated."
)
@click.option(
    "--customers",
    type=click.IntRange(200, 1_000_000),
    default=10_000,
    show_default=True,
    help="The number of simulated customers.",
)
@click.option(
    "--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="The number of simulated days."
)
@click.option("--seed", type=int, default=11, show_default=True, help="The random seed.")
@click.option(
    "--leave-one-out/--no-leave-one-out", default=True, help="Also retrain with each kind of fraud left out in turn."
)
@click.option(
    "--output",
    "target",
    type=click.Path(path_type=Path),
    default=Path("fraud-report"),
    show_default=True,
    help="The folder to write.",
)
def evaluate_model(
    *, data: Path | None, customers: int, days: int, seed: int, leave_one_out: bool, target: Path
) -> None:
    """Compare the model with rules and other models.

    The model, the rules alone, logistic regression and LightGBM are tested on the same days. The result is a table and
    an HTML report.
    """
    from fraud.commands import evaluate

    with expected(ValueError, OSError):
        rows = evaluate(data, customers, days, seed, target, click.echo, leave_one_out=leave_one_out)
    print_tables([rows], 120)
    output.result(folder=target, **json.loads((target / "report.json").read_bytes()))


@click.command("bands")
@click.option(
    "--data", type=click.Path(path_type=Path), help="A payment history in Parquet. By default one is simulated."
)
@click.option(
    "--customers",
    type=click.IntRange(200, 1_000_000),
    default=10_000,
    show_default=True,
    help="The number of simulated customers.",
)
@click.option(
    "--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="The number of simulated days."
)
@click.option("--seed", type=int, default=11, show_default=True, help="The random seed.")
@click.option("--model", type=click.Path(path_type=Path), help="The model's folder. The default is the shipped model.")
def choose_band(*, data: Path | None, customers: int, days: int, seed: int, model: Path | None) -> None:
    """Estimate the reach and savings of step-up challenges.

    The table shows who would be challenged and what would be saved, for several costs and minimum probabilities. An
    asterisk marks the defaults.
    """
    from fraud import commands

    with expected(ValueError, OSError):
        rows, bands = commands.decide(data, customers, days, seed, model or commands.SHIPPED_MODEL)
    print_tables([rows], 140)
    output.result(bands=bands)


@click.command("trial")
@click.option(
    "--customers",
    type=click.IntRange(200, 200_000),
    default=30_000,
    show_default=True,
    help="The number of simulated customers.",
)
@click.option("--seed", type=click.IntRange(0), default=1_007, show_default=True, help="The random seed.")
@click.option("--model", type=click.Path(path_type=Path), help="The model's folder. The default is the shipped model.")
@click.option(
    "--beside", type=click.Path(path_type=Path), help="A model to compare with. The default is that of 0.2.0."
)
@click.option("--curve", is_flag=True, help="Also vary the share of fraud and how people answer challenges.")
@click.option(
    "--recovery",
    type=click.Choice(["seed", "tuning", "reporting"]),
    help="Measure losses after recovery instead: with --seed and --customers, or in five fixed populations.",
)
@click.option(
    "--protection", metavar="default|FILE",
    help="With --recovery: add the protection controls, with their defaults or as a `protection` document sets them.",
)  # fmt: skip
@click.option("--no-model", is_flag=True, help="With --recovery: let only the rules decide, as in watch mode.")
@click.option("--ablate", is_flag=True, help="With --protection: also turn off each control in turn.")
def try_model(
    *, customers: int, seed: int, model: Path | None, beside: Path | None, curve: bool, recovery: str | None,
    protection: str | None, no_model: bool, ablate: bool,
) -> None:  # fmt: skip
    """Test the fraud check against simulated thieves.

    In one simulated population, this measures how much thieves who know the rules can steal, and how many honest
    customers the check interrupts.
    """
    from fraud.commands import try_models
    from fraud.model import PROTECTION, SECOND, SHIPPED

    if (protection is not None or no_model) and not recovery:
        raise click.UsageError("--protection and --no-model need --recovery")
    if ablate and protection is None:
        raise click.UsageError("--ablate needs --protection")
    if model and no_model:
        raise click.UsageError("give only one of --model and --no-model")
    if recovery:
        from fraud.recovery.command import settings_in, try_recovery

        if beside or curve:
            raise click.UsageError("--recovery cannot be combined with --beside or --curve")
        with expected(ValueError, OSError):
            settings = None if protection is None else settings_in(protection)
            folder = None if no_model else model or (PROTECTION if settings else SHIPPED)
            tables, measured = try_recovery(folder, recovery, customers, seed, settings, ablates=ablate)
        print_tables(tables, 160)
        output.result(recovery=measured)
        return
    folders = [model or SHIPPED, beside or SECOND]
    with expected(ValueError, OSError):
        tables, figures = try_models(folders, customers, seed, with_curve=curve)
    print_tables(tables, 160)
    output.result(models=figures)


@click.command("simulate")
@click.option(
    "--customers",
    type=click.IntRange(200, 5_000_000),
    default=20_000,
    show_default=True,
    help="The number of simulated customers.",
)
@click.option(
    "--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="The number of simulated days."
)
@click.option("--seed", type=int, default=7, show_default=True, help="The random seed.")
@click.option(
    "--output",
    "target",
    type=click.Path(path_type=Path),
    default=Path("history.parquet"),
    show_default=True,
    help="The file to write.",
)
def simulate_town(*, customers: int, days: int, seed: int, target: Path) -> None:
    """Generate simulated payments for training.

    This simulates a population of mobile-money users that includes thieves and swindlers, and writes a Parquet file for
    `train` and `evaluate`.
    """
    from fraud.commands import simulate_to

    with expected(ValueError, OSError), progress.bar("simulating") as bar:
        payments = simulate_to(target, customers, days, seed, click.echo, bar.update)
    output.result(file=target, payments=payments)


@click.command("train", short_help="Train a fraud model.")
@click.option(
    "--data", type=click.Path(path_type=Path),
    help="A payment history to learn from, or `ledger` for the running cluster's own. By default one is "
    "simulated.",
)  # fmt: skip
@click.option(
    "--format",
    "form",
    type=click.Choice(["kibubu", "paysim"]),
    default="kibubu",
    show_default=True,
    help="The format of --data.",
)
@click.option(
    "--output",
    "target",
    type=click.Path(path_type=Path),
    default=Path("fraud-model"),
    show_default=True,
    help="The folder to write.",
)
@click.option("--seed", type=int, default=7, show_default=True, help="The random seed.")
@click.option(
    "--customers",
    type=click.IntRange(200, 1_000_000),
    default=40_000,
    show_default=True,
    help="The number of simulated customers.",
)
@click.option(
    "--days", type=click.IntRange(10, 3_650), default=60, show_default=True, help="The number of simulated days."
)
@click.option("--trials", type=click.IntRange(0, 1_000), default=0, help="Try this many more random settings.")
@click.option(
    "--tune-minutes", type=click.FloatRange(0, 10_000), default=0.0, help="Try settings for this many minutes."
)
@click.option("--allow-leaky", is_flag=True, help="Train even if one feature alone reveals the label.")
@click.option(
    "--label-maturity-days", type=click.FloatRange(0, 3_650), default=30.0, show_default=True,
    help="With --data ledger: treat payments younger than this as unlabelled.",
)  # fmt: skip
@click.option(
    "--history", type=click.Path(path_type=Path), default=Path("fraud-history"), show_default=True,
    help="With --data ledger: the folder that caches the history, so that the next training reads only newer "
    "payments.",
)  # fmt: skip
@click.option("--protection", is_flag=True, help="Rebuild the protection model, which learns from adaptive thieves.")
def train_model(
    *,
    data: Path | None,
    form: str,
    target: Path,
    seed: int,
    customers: int,
    days: int,
    trials: int,
    tune_minutes: float,
    allow_leaky: bool,
    label_maturity_days: float,
    history: Path,
    protection: bool,
) -> None:
    """Train on the earlier part of a history, evaluate on the later part, and write the model and its model card.

    Without --data the history is simulated. The defaults reproduce the shipped model.
    """
    from fraud.commands import Search, train_kibubu, train_paysim

    search = Search(trials, tune_minutes)
    with expected(ValueError, OSError):
        if protection:
            from fraud.recovery import training

            if data or form == "paysim" or trials or tune_minutes or allow_leaky:
                raise click.UsageError("--protection takes only --customers, --days, --seed and --output")
            training.make(customers, days, seed, target, click.echo)
        elif form == "paysim":
            if data is None:
                raise click.UsageError("--format paysim needs --data FILE")
            train_paysim(data, target, seed, click.echo, search, allow_leaky=allow_leaky)
        elif data == Path("ledger"):
            _train_on_ledger(history, label_maturity_days, seed, target, search, allow_leaky=allow_leaky)
        else:
            train_kibubu(data, customers, days, seed, target, click.echo, search, allow_leaky=allow_leaky)
    output.result(folder=target, card=json.loads((target / "card.json").read_bytes()))


def _train_on_ledger(
    folder: Path, maturity_days: float, seed: int, target: Path, search: Search, *, allow_leaky: bool
) -> None:
    from cluster.fraud.history import ClusterLog
    from fraud.commands import train_ledger

    with caller_as(OPERATOR) as caller:
        log = ClusterLog(caller, existing_layout().api_addresses)
        train_ledger(log, folder, maturity_days, seed, target, click.echo, search, allow_leaky=allow_leaky)
