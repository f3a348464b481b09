"""Defines `kibubu fraud model`, `mode` and `impact`, which deploy a model and report its effect on customers."""

from __future__ import annotations

from pathlib import Path

import click

from cluster import output
from cluster.commands.shared_options import AS, AUTHOR, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.environment import existing_layout
from cluster.output import Report
from kibubu_shared.admin.layout import OPERATOR, PROJECT_ROOT

_FOLDER = click.Path(path_type=Path, exists=True, file_okay=False)
_PROTECTION = PROJECT_ROOT / "fraud" / "protection_model"
_HISTORY = click.option(
    "--history", type=click.Path(path_type=Path), default=Path("fraud-history"), show_default=True,
    help="The folder that caches the ledger's history, as for `train`.",
)  # fmt: skip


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
    from cluster.fraud import models
    from cluster.host.plan_state import INSTALL_BUNDLES_HINT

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
                click.echo(
                    f"a sidecar restarts with the model named in its bundle, so {INSTALL_BUNDLES_HINT}", err=True
                )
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
    from cluster.operations import fraud_mode

    with caller_as(person) as caller:
        if mode is None:
            mode = fraud_mode.read(caller)
            output.result(fraud_mode.MEANINGS[mode], mode=mode)
        else:
            confirm_at_terminal(f"From the next payment on, {fraud_mode.MEANINGS[mode]}.", yes=yes)
            output.result(fraud_mode.change(caller, mode, author or person))


@click.command("impact")
@click.option(
    "--days", type=click.IntRange(1, 3_650), default=30, show_default=True, help="Cover the ledger's last N days."
)
@click.option(
    "--size", type=click.IntRange(0, 10_000), default=20, show_default=True, help="The number of payments to list."
)
@_HISTORY
def show_impact(*, days: int, size: int, history: Path) -> None:
    """Report how the fraud check affects honest customers.

    This counts, by group, the honest customers whose payments the check interrupted or would have interrupted, and
    lists the newest such payments.
    """
    from cluster.fraud.history import ClusterLog
    from fraud.commands import read_ledger
    from fraud.ledger.impact import impact_of

    with caller_as(OPERATOR) as caller:
        log = ClusterLog(caller, existing_layout().api_addresses)
        try:
            impact = impact_of(read_ledger(log, history, click.echo), log.labels(), days, size)
        except (ValueError, OSError) as error:
            raise click.ClickException(str(error)) from error
    print_tables([impact.groups, impact.newest], 140)
    output.result(impact.summary, **impact.figures)


def print_tables(tables: list[list[list[str]]], width: int) -> None:
    """Print tables whose first row is the header."""
    from rich.table import Table

    for header, *rows in tables:
        table = Table(*header)
        for row in rows:
            table.add_row(*row)
        output.wide_result(Report(table), width)
