"""Defines the commands of `kibubu fraud` that train, evaluate and deploy models, and report their effect."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from cluster import output
from cluster.commands.lazy import documents, fraud_commands, models, plan_state
from cluster.commands.shared_options import AS, AUTHOR, PATH, Decorator, caller_as, number_option
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout
from cluster.errors import expected
from cluster.output import Report
from kibubu_shared.admin import progress
from kibubu_shared.admin.layout import OPERATOR, PROJECT_ROOT

if TYPE_CHECKING:
    from cluster.fraud.history import ClusterLog

_FOLDER = click.Path(path_type=Path, exists=True, file_okay=False)
_PROTECTION = PROJECT_ROOT / "fraud" / "protection_model"
_HISTORY = click.option(
    "--history", type=PATH, default=Path("fraud-history"), show_default=True,
    help="The folder that caches the ledger's history, as for `train`.",
)  # fmt: skip


_DAYS = number_option("--days", within=(10, 3_650), default=60, help="The number of simulated days.")
_DATA = click.option("--data", type=PATH, help="A payment history in Parquet. By default one is simulated.")
_MODEL = click.option("--model", type=PATH, help="The model's folder. The default is the shipped model.")
_SEED = partial(click.option, "--seed", type=int, show_default=True, help="The random seed.")


def _customers(*, default: int, most: int) -> Decorator:
    return number_option("--customers", within=(200, most), default=default, help="The number of simulated customers.")


def _target(default: str, text: str) -> Decorator:
    return click.option("--output", "target", type=PATH, default=Path(default), show_default=True, help=text)


@click.command("model")
@click.option(
    "--use", type=_FOLDER, help="Use the model in this folder if it is better on the newest labelled payments."
)
@click.option("--protection", is_flag=True, help="Use the shipped model for customer protection, as --use does.")
@click.option("--force", is_flag=True, help="With --use: skip the comparison.")
@click.option(
    "--challenge", type=_FOLDER, help="Run the model in this folder in shadow mode: it scores but does not decide."
)
@click.option("--roll-back", is_flag=True, help="Return to the previous model.")
@_HISTORY
@YES
def change_model(
    *,
    use: Path | None,
    protection: bool,
    force: bool,
    challenge: Path | None,
    roll_back: bool,
    history: Path,
    yes: bool,
) -> None:
    """Show or change the model in use.

    Without options, this lists the models of the running sidecars. A new model is checked and then takes effect
    immediately.
    """
    if (use is not None) + (challenge is not None) + roll_back + protection > 1:
        raise click.UsageError("give only one of --use, --protection, --challenge and --roll-back")
    use = _PROTECTION if protection else use
    if force and use is None:
        raise click.UsageError("--force goes with --use")
    with caller_as(OPERATOR) as caller:
        layout, folder = existing_layout(), use or challenge
        if force or roll_back:
            model = f"the model in {use}" if force else "the previous model"
            confirm_at_terminal(f"This lets {model} score all payments, without a comparison.", yes=yes)
        if use is not None and not force:
            from cluster.fraud.promotion import use_if_better

            use_if_better(caller, layout, use, history, click.echo)
        elif folder is not None:
            models.load(caller, layout, folder, as_challenger=use is None)
        if protection:
            models.keep(layout, _PROTECTION, models.champion(caller, layout.fraud_address))
        if roll_back:
            models.roll_back(caller, layout)
        if use is not None or roll_back:
            models.start_with_champion(caller, layout)
            if not layout.is_local:
                hint = plan_state.INSTALL_BUNDLES_HINT
                click.echo(f"a sidecar restarts with the model named in its bundle, so {hint}", err=True)
        for address in layout.fraud_addresses:
            report = models.describe(caller, address)
            output.item("sidecars", ("" if layout.is_local else f"{address}: ") + str(report.text), report.fields)


@click.command("mode")
@click.argument("mode", type=click.Choice(["watch", "decide"]), required=False)
@AUTHOR
@AS
@YES
def change_mode(*, mode: str | None, author: str, person: str, yes: bool) -> None:
    """Show or set whether the model decides or only watches.

    In a new cluster the model only watches: it scores payments but stops none. Without an argument, this shows the
    current mode.
    """
    with caller_as(person) as caller:
        if mode is None:
            mode = documents.read_fraud_mode(caller)
            output.result(documents.FRAUD_MODE_MEANINGS[mode], mode=mode)
        else:
            confirm_at_terminal(f"From the next payment on, {documents.FRAUD_MODE_MEANINGS[mode]}.", yes=yes)
            output.result(documents.change_fraud_mode(caller, mode, author or person))


@click.command("impact")
@number_option("--days", within=(1, 3_650), default=30, help="Cover the ledger's last N days.")
@number_option("--size", within=(0, 10_000), default=20, help="The number of payments to list.")
@_HISTORY
def show_impact(*, days: int, size: int, history: Path) -> None:
    """Report how the fraud check affects honest customers.

    This counts, by group, the honest customers whose payments the check interrupted or would have interrupted, and
    lists the newest such payments.
    """
    from fraud.ledger.impact import impact_of

    with _cluster_log() as log, expected(ValueError, OSError):
        impact = impact_of(fraud_commands.read_ledger(log, history, click.echo), log.labels(), days, size)
    _print_tables([impact.groups, impact.newest], 140)
    output.result(impact.summary, **impact.figures)


@contextlib.contextmanager
def _cluster_log() -> Iterator[ClusterLog]:
    from cluster.fraud.history import ClusterLog

    with caller_as(OPERATOR) as caller:
        yield ClusterLog(caller, existing_layout().api_addresses)


def _print_tables(tables: list[list[list[str]]], width: int) -> None:
    """Print tables whose first row is the header."""
    from rich.table import Table

    for header, *rows in tables:
        table = Table(*header)
        for row in rows:
            table.add_row(*row)
        output.wide_result(Report(table), width)


@click.command("evaluate")
@_DATA
@_customers(default=10_000, most=1_000_000)
@_DAYS
@_SEED(default=11)
@click.option(
    "--leave-one-out/--no-leave-one-out", default=True, help="Also retrain with each kind of fraud left out in turn."
)
@_target("fraud-report", "The folder to write.")
def evaluate_model(
    *, data: Path | None, customers: int, days: int, seed: int, leave_one_out: bool, target: Path
) -> None:
    """Compare the model with rules and other models.

    The model, the rules alone, logistic regression and LightGBM are tested on the same days. The result is a table and
    an HTML report.
    """
    with expected(ValueError, OSError):
        rows = fraud_commands.evaluate(data, customers, days, seed, target, click.echo, leave_one_out=leave_one_out)
    _print_tables([rows], 120)
    output.result(folder=target, **json.loads((target / "report.json").read_bytes()))


@click.command("bands")
@_DATA
@_customers(default=10_000, most=1_000_000)
@_DAYS
@_SEED(default=11)
@_MODEL
def choose_band(*, data: Path | None, customers: int, days: int, seed: int, model: Path | None) -> None:
    """Estimate the reach and savings of step-up challenges.

    The table shows who would be challenged and what would be saved, for several costs and minimum probabilities. An
    asterisk marks the defaults.
    """
    with expected(ValueError, OSError):
        rows, bands = fraud_commands.decide(data, customers, days, seed, model or fraud_commands.SHIPPED_MODEL)
    _print_tables([rows], 140)
    output.result(bands=bands)


@click.command("trial")
@_customers(default=30_000, most=200_000)
@number_option("--seed", within=(0, None), default=1_007, help="The random seed.")
@_MODEL
@click.option("--beside", type=PATH, help="A model to compare with. The default is that of 0.2.0.")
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
        _print_tables(tables, 160)
        output.result(recovery=measured)
        return
    folders = [model or SHIPPED, beside or SECOND]
    with expected(ValueError, OSError):
        tables, figures = fraud_commands.try_models(folders, customers, seed, with_curve=curve)
    _print_tables(tables, 160)
    output.result(models=figures)


@click.command("simulate")
@_customers(default=20_000, most=5_000_000)
@_DAYS
@_SEED(default=7)
@_target("history.parquet", "The file to write.")
def simulate_town(*, customers: int, days: int, seed: int, target: Path) -> None:
    """Generate simulated payments for training.

    This simulates a population of mobile-money users that includes thieves and swindlers, and writes a Parquet file for
    `train` and `evaluate`.
    """
    with expected(ValueError, OSError), progress.bar("simulating") as bar:
        payments = fraud_commands.simulate_to(target, customers, days, seed, click.echo, bar.update)
    output.result(file=target, payments=payments)


@click.command("train", short_help="Train a fraud model.")
@click.option(
    "--data", type=PATH,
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
@_target("fraud-model", "The folder to write.")
@_SEED(default=7)
@_customers(default=40_000, most=1_000_000)
@_DAYS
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
    "--history", type=PATH, default=Path("fraud-history"), show_default=True,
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
    search = fraud_commands.Search(trials, tune_minutes)
    with expected(ValueError, OSError):
        if protection:
            from fraud.recovery import training

            if data or form == "paysim" or trials or tune_minutes or allow_leaky:
                raise click.UsageError("--protection takes only --customers, --days, --seed and --output")
            training.make(customers, days, seed, target, click.echo)
        elif form == "paysim":
            if data is None:
                raise click.UsageError("--format paysim needs --data FILE")
            fraud_commands.train_paysim(data, target, seed, click.echo, search, allow_leaky=allow_leaky)
        elif data == Path("ledger"):
            with _cluster_log() as log:
                fraud_commands.train_ledger(
                    log, history, label_maturity_days, seed, target, click.echo, search, allow_leaky=allow_leaky
                )
        else:
            fraud_commands.train_kibubu(
                data, customers, days, seed, target, click.echo, search, allow_leaky=allow_leaky
            )
    output.result(folder=target, card=json.loads((target / "card.json").read_bytes()))


DEPLOYMENT_COMMANDS = [change_model, change_mode, show_impact]
TRAINING_COMMANDS = [evaluate_model, choose_band, try_model, simulate_town, train_model]
