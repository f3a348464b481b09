"""Reads, previews and stores the ledger's documents, such as those that set the fraud mode and pause jobs."""

from __future__ import annotations

import secrets
import sys
import tomllib
from typing import Any

import click
from kibubu.admin.v1 import admin_pb2
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.confirmation import ask_to
from cluster.operations import proposals
from cluster.output import Report
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS


def get_document(caller: Caller, kind: str, key: str, version: int = 0) -> config_pb2.Document:
    """Return a document's current version, or the given one. A document that does not exist is empty."""
    request = config_pb2.GetDocumentRequest(kind=kind, key=key, version=version)
    return caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).GetDocument, request).document


def content(document: config_pb2.Document) -> dict[str, Any]:
    return tomllib.loads(document.body.decode())


def put_document(
    caller: Caller, kind: str, key: str, text: str, author: str = "", replaces_version: int | None = None
) -> config_pb2.PutDocumentResponse:
    request = config_pb2.PutDocumentRequest(kind=kind, key=key, author=author, replaces_version=replaces_version)
    request.request_id = secrets.token_bytes(16)
    request.body = text.encode()
    return caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PutDocument, request)


def is_interactive() -> bool:
    """Return whether a person can be prompted. A script is not prompted, and continues unless the leader refuses."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def confirm_preview(caller: Caller, request: config_pb2.PutDocumentRequest, *, yes: bool) -> None:
    """Show the changes and ask for confirmation, unless `yes`. The request then replaces only the version shown."""
    wanted = config_pb2.PreviewDocumentRequest(kind=request.kind, key=request.key, body=request.body)
    try:
        found = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PreviewDocument, wanted)
    except KibubuError as error:
        if not str(error).startswith("unimplemented"):
            raise
        click.echo("the leader runs an older release, which cannot preview the changes")
    else:
        _show_preview(found)
        if found.unusual and not request.accept_unusual:
            raise click.ClickException(
                "this looks like a mistake, so nothing was changed: pass --accept-unusual if it is intended"
            )
        request.replaces_version = found.version
    if not yes:
        ask_to(f"put this {request.kind}")


def _show_preview(found: config_pb2.PreviewDocumentResponse) -> None:
    when = f"from {found.in_force_from} on" if found.in_force_from else "at once"
    click.echo(f"{found.key} changes {when}:")
    for line in found.changes or ["nothing"]:
        click.echo(f"{'!' if line in found.unusual else ' '} {line}")


def result_line(kind: str, answer: config_pb2.PutDocumentResponse) -> str:
    """Return the line to print after a document was stored."""
    version = f"{kind} {answer.key} version {answer.version}"
    if answer.superseded_by:
        return f"{version} is kept, but {answer.superseded_by} is in force in its place, position {answer.position}"
    since = f" from {answer.in_force_from}" if answer.in_force_from else ""
    return f"{version} is in force{since}, position {answer.position}"


KIND, KEY = "fraud_mode", "all"
WATCH, DECIDE = "watch", "decide"
FRAUD_MODE_MEANINGS = {
    WATCH: "the model only observes, and only rules stop payments: `kibubu fraud impact` shows what it would stop",
    DECIDE: "the model decides: it challenges, holds and refuses payments",
}


def read_fraud_mode(caller: Caller) -> str:
    return str(content(get_document(caller, KIND, KEY)).get("mode", DECIDE))


def change_fraud_mode(caller: Caller, mode: str, author: str) -> Report:
    """Set the mode, or propose the change if it needs approval, and report the result. Raises KibubuError."""
    answer = put_document(caller, KIND, KEY, f'mode = "{mode}"\n', author)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report(f"the change to {mode}", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"mode: {answer.status_name}")
    return Report(FRAUD_MODE_MEANINGS[mode], status="ok", mode=mode)


def job_report(caller: Caller) -> Report:
    answer = ask_leader(caller, admin_pb2.ListJobsRequest())
    lines = []
    for job in answer.jobs:
        state = "paused" if job.is_paused else "running" if job.can_pause else "running, cannot be paused"
        failures = f"; failures: {job.failures}, last error: {job.last_error}" if job.failures else ""
        lines += [f"{job.name:20} {state}{failures}", *(f"{'':21}set aside: {item}" for item in job.set_aside)]
    return Report("\n".join(lines), jobs=list(answer.jobs))


def set_job_paused(caller: Caller, name: str, *, is_paused: bool) -> Report:
    """Pause or resume a job, or propose that if it needs approval. Raises KibubuError."""
    text, state = ("paused = true\n", "paused") if is_paused else ("paused = false\n", "running")
    answer = put_document(caller, "job", name, text)
    if answer.status == COMMAND_WAITS:
        return proposals.pending_report(f"the change of {name} to {state}", answer.proposal_id)
    if answer.status not in COMMAND_DONE:
        raise KibubuError(f"{name}: {answer.status_name}")
    return Report(f"{name} is {state}", status="ok", name=name, is_paused=is_paused)
