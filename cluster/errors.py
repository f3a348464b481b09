"""Turns errors into messages and exit codes. docs/integrate/scripting.md explains the codes."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from enum import IntEnum
from typing import Any

import click

from cluster import output
from cluster.home import HomeError
from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_shared.admin.status_texts import StatusKind, refusal_text

_OUTCOME_UNKNOWN = "\n  the outcome is unknown: the request may have been applied"


class ExitCode(IntEnum):
    REFUSED = 1
    USAGE = 2
    NOT_DONE = 3
    OUTCOME_UNKNOWN = 4
    INTERRUPTED = 130


class CommandError(click.ClickException):
    """A command's failure. Without `code`, the exit code comes from its cause. JSON output includes the `fields`."""

    def __init__(self, message: str, code: ExitCode | None = None, **fields: Any) -> None:
        super().__init__(message)
        self.code, self.fields = code, fields


def refused(status: str, kind: StatusKind = "CommandStatus", *, moves_money: bool = False) -> CommandError:
    """Return the error for a request that the ledger refused, with the status's meaning and remedy."""
    return CommandError(refusal_text(status, kind, moves_money=moves_money), status=status)


@contextlib.contextmanager
def expected(*kinds: type[Exception]) -> Iterator[None]:
    """Report errors of these kinds as a one-line message instead of a traceback."""
    try:
        yield
    except kinds as error:
        raise CommandError(str(error)) from error


@contextlib.contextmanager
def repeatable_with(request_id: str, *, has_begun: bool = False, how: str = "") -> Iterator[None]:
    """Wrap a call that moves money, so that any failure or interruption reports the ID to retry with.

    A refusal gets no such advice, because the same ID would return the same refusal. Only a step-up challenge
    continues under its ID.

    Set `has_begun` if an earlier step has changed something. The command then never exits as "not done".
    """
    advice = "\n  " + (how or f"to retry safely, run the same command with --id {request_id}")
    try:
        yield
    except KibubuError as error:
        if getattr(error, "fields", {}).get("status") not in (None, "payment_challenged"):
            raise CommandError(str(error), id=request_id) from error
        code = ExitCode.OUTCOME_UNKNOWN if has_begun and isinstance(error, NotAppliedError) else None
        doubt = _OUTCOME_UNKNOWN if isinstance(error, UnknownOutcomeError) else ""
        raise CommandError(f"{error}{doubt}{advice}", code, id=request_id) from error
    except click.Abort as error:
        raise CommandError(f"the question was not answered{advice}", id=request_id) from error
    except KeyboardInterrupt as error:
        raise CommandError(f"interrupted{_OUTCOME_UNKNOWN}{advice}", ExitCode.OUTCOME_UNKNOWN, id=request_id) from error


@contextlib.contextmanager
def installation_errors() -> Iterator[None]:
    """Report a missing optional dependency, or a problem with the home folder, as a one-line message."""
    try:
        with expected(HomeError):
            yield
    except ModuleNotFoundError as error:
        from kibubu_shared.process.extras import advice

        if line := advice(error):
            raise CommandError(line) from error
        raise


def report(error: BaseException) -> ExitCode:
    causes = list(_causes(error))
    code = next(filter(None, map(_code_of, causes)), ExitCode.REFUSED)
    message = error.format_message() if isinstance(error, click.ClickException) else str(error) or "Aborted!"
    if output.is_json():
        fields = {name: value for one in reversed(causes) for name, value in getattr(one, "fields", {}).items()}
        output.result(error={"kind": code, "exit_code": int(code), "message": message, **fields})
    elif isinstance(error, click.ClickException):
        error.show()
    else:
        click.echo(message, err=True)
    return code


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__cause__


def _code_of(error: BaseException) -> ExitCode | None:
    if isinstance(error, CommandError):
        return error.code
    if isinstance(error, click.UsageError):
        return ExitCode.USAGE
    if isinstance(error, KeyboardInterrupt):
        return ExitCode.INTERRUPTED
    if isinstance(error, UnknownOutcomeError):
        return ExitCode.OUTCOME_UNKNOWN
    if isinstance(error, NotAppliedError):
        return ExitCode.NOT_DONE
    return None
