"""Defines `kibubu job`, which lists, pauses and resumes the nodes' background jobs."""

from __future__ import annotations

import click

from cluster import output
from cluster.commands.lazy import documents
from cluster.commands.shared_options import AS, caller_as


@click.group(short_help="List, pause and resume background jobs.")
def job() -> None:
    """List, pause and resume background jobs, such as interest, standing orders and payments to partners."""


@job.command("list")
@AS
def list_jobs(person: str) -> None:
    """Show each job's state, and its failures on the leader."""
    with caller_as(person) as caller:
        output.result(documents.job_report(caller))


@job.command()
@click.argument("name")
@AS
def pause(name: str, person: str) -> None:
    """Pause a job on every node until it is resumed."""
    with caller_as(person) as caller:
        output.result(documents.set_job_paused(caller, name, is_paused=True))


@job.command()
@click.argument("name")
@AS
def resume(name: str, person: str) -> None:
    """Resume a paused job."""
    with caller_as(person) as caller:
        output.result(documents.set_job_paused(caller, name, is_paused=False))
