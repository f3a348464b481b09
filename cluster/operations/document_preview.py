"""Previews what a new version of a document would change, and describes the result once it is stored."""

from __future__ import annotations

import sys

import click
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from cluster.confirmation import ask_to
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller


def is_interactive() -> bool:
    """Return whether a person can be prompted. A script is not prompted, and continues unless the leader refuses."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def confirm(caller: Caller, request: config_pb2.PutDocumentRequest, *, yes: bool) -> None:
    """Show the changes and ask for confirmation, unless `yes`. The request then replaces only the version shown."""
    wanted = config_pb2.PreviewDocumentRequest(kind=request.kind, key=request.key, body=request.body)
    try:
        found = caller.leader(lambda c: config_pb2_grpc.ConfigServiceStub(c).PreviewDocument, wanted)
    except KibubuError as error:
        if not str(error).startswith("unimplemented"):
            raise
        click.echo("the leader runs an older release, which cannot preview the changes")
    else:
        _show(found)
        if found.unusual and not request.accept_unusual:
            raise click.ClickException(
                "this looks like a mistake, so nothing was changed: pass --accept-unusual if it is intended"
            )
        request.replaces_version = found.version
    if not yes:
        ask_to(f"put this {request.kind}")


def _show(found: config_pb2.PreviewDocumentResponse) -> None:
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
