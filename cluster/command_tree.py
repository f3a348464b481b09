"""Provides the root command group, which imports each subcommand on first use, and draws its progress bar.

The root gives every subcommand the common options, a progress bar and uniform error handling.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import itertools
import os
import sys
import threading
import time
from collections import UserDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NoReturn, TextIO

import click

from cluster import errors, output
from kibubu_shared.admin import progress
from kibubu_shared.process.tuning import start_and_exit_quickly

HELP_OPTIONS = ["-h", "--help"]
_VARIABLES = {"home": "KIBUBU_HOME", "cluster": "KIBUBU_CLUSTER"}
_FORMAT = "output_format"
_Names = Mapping[str, Sequence[str]]


def _load(module: str, name: str) -> Any:
    """Import a command. If kibubu-host omits it, return a command that says how to get it."""
    try:
        return getattr(importlib.import_module(module, "cluster.commands"), name.replace("-", "_"))
    except ModuleNotFoundError as error:
        if error.name != f"cluster.{name}":
            raise

    @click.command(name, context_settings={"ignore_unknown_options": True, "allow_extra_args": True})
    def omitted() -> None:
        """Not part of kibubu-host. Install the kibubu distribution to use it."""
        raise errors.CommandError(
            f"kibubu-host does not include `kibubu {name}`; install the kibubu distribution in an environment of "
            "its own, and run the command there"
        )

    return omitted


class _LazyCommands(UserDict[str, Any]):
    def __getitem__(self, name: str) -> Any:
        if isinstance(module := self.data[name], str):
            self.data[name] = _load(module, name)
            _add_common_options(self.data[name])
        return self.data[name]


class Root(click.Group):
    def __init__(self, *arguments: Any, modules: _Names, sections: _Names, **settings: Any) -> None:
        """Create the root group from the commands' names, listed by module and by heading of the help."""
        super().__init__(*arguments, **settings)
        self.commands = _LazyCommands({name: module for module, names in modules.items() for name in names})
        self.params += _common_options(self)
        self._sections = sections

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section. A command without a section is listed last, under "Other commands"."""
        visible = [name for name in self.list_commands(ctx) if not self.commands[name].hidden]
        others = sorted(set(visible).difference(*self._sections.values()))
        width = max(map(len, visible))
        for heading, names in {**self._sections, "Other commands": others}.items():
            if rows := [(name.ljust(width), self.commands[name].short_help or "") for name in names if name in visible]:
                with formatter.section(heading):
                    formatter.write_dl(rows)

    def main(self, args: Sequence[str] | None = None, *more: Any, **settings: Any) -> NoReturn:
        if args is None:  # The command is the whole program.
            start_and_exit_quickly()
        words = list(sys.argv[1:] if args is None else args)
        settings |= {"standalone_mode": False, "obj": words}
        with _variables_restored(), output.command_output():
            try:
                with errors.installation_errors():
                    sys.exit(super().main(words, *more, **settings) or 0)
            except (click.ClickException, click.Abort) as error:
                if isinstance(error, click.UsageError) and _names_json(words):
                    output.use_json()  # The parser may have failed before it reached the option.
                sys.exit(int(errors.report(error)))
            except Exception as error:
                output.result(error={"kind": "crashed", "exit_code": 1, "message": repr(error)})
                raise


def _names_json(words: Sequence[str]) -> bool:
    return not {"--output=json", "-ojson", "--outputjson"}.isdisjoint(
        [*words, *map("".join, itertools.pairwise(words))]
    )


def _add_common_options(command: click.Command) -> None:
    if any(param.name == _FORMAT for param in command.params):
        return
    command.params += _common_options(command)
    # click cuts a long first sentence off with "...", but wraps a `short_help`.
    command.short_help = command.get_short_help_str(limit=sys.maxsize)
    if isinstance(command, click.Group):
        for inner in command.commands.values():
            _add_common_options(inner)
    if command.callback is not None and getattr(command, "invoke_without_command", True):
        command.callback = _with_bar(command.callback)


def _with_bar(callback: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(callback)
    def run(**parameters: Any) -> None:

        with progress_drawn(), progress.bar(click.get_current_context().command_path):
            callback(**parameters)

    return run


def _common_options(command: click.Command) -> list[click.Option]:
    """Return the common options, except those whose names the command already uses for options of its own."""
    names = frozenset(name for param in command.params for name in param.opts)
    return _options_beside(
        names & {"--home", "--cluster", "--output", "-o", "--reason"}, is_root=isinstance(command, Root)
    )


@functools.cache  # Creating them for each command would take a third of the time of `kibubu --help`.
def _options_beside(taken: frozenset[str], *, is_root: bool) -> list[click.Option]:
    option = functools.partial(click.Option, expose_value=False, is_eager=True)
    place = functools.partial(option, callback=_set_place, hidden=not is_root)
    options = [
        place(
            ["--home"], type=click.Path(file_okay=False),
            help="Use the local cluster in this folder (or set KIBUBU_HOME).",
        ),
        place(
            ["--cluster"], type=click.Path(dir_okay=False),
            help="Use the cluster that this cluster.toml describes (or set KIBUBU_CLUSTER).",
        ),
        option(
            [name for name in ("-o", "--output", _FORMAT) if name not in taken],
            type=click.Choice(["text", "json"]), callback=_set_format,
            help="Print text for people (the default) or JSON for programs.",
        ),
        option(
            ["--reason"], callback=_set_reason, hidden=not is_root,
            help="The reason for this change, for the audit log. Every command accepts this option.",
        ),
    ]  # fmt: skip
    return [one for one in options if taken.isdisjoint(one.opts)]


def _set_format(ctx: click.Context, _param: click.Parameter, value: str | None) -> None:
    if value == "json" and not ctx.resilient_parsing and set(HELP_OPTIONS).isdisjoint(ctx.obj or ()):
        output.use_json()


def _set_reason(ctx: click.Context, _param: click.Parameter, value: str | None) -> None:
    if value is None or ctx.resilient_parsing:
        return
    from kibubu_client import reasons

    if not reasons.is_valid(value):
        raise click.BadParameter(reasons.RULE)
    ctx.find_root().with_resource(reasons.reason(value))


def _set_place(ctx: click.Context, param: click.Parameter, value: str | None) -> None:
    if value is None or ctx.resilient_parsing:
        return
    if not value:  # Probably an unset shell variable. Falling back to the default cluster would be dangerous.
        raise click.BadParameter("must not be empty")
    if ctx.meta.setdefault("kibubu.place", param.name) != param.name:
        raise click.UsageError("use either --home or --cluster, not both")
    os.environ.pop(_VARIABLES["cluster"], None)  # An option overrides the environment.
    os.environ[_VARIABLES[str(param.name)]] = value


@contextlib.contextmanager
def _variables_restored() -> Iterator[None]:
    before = {name: os.environ.get(name) for name in _VARIABLES.values()}
    try:
        yield
    finally:
        for name, value in before.items():
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value


BAR_DELAY_S = 1.0  # a command that ends sooner shows no bar
_REDRAW_S = 0.1
_CELLS, _PULSE_CELLS = 24, 4
_ERASE = "\r\x1b[K"


@contextlib.contextmanager
def progress_drawn() -> Iterator[None]:
    """Draw the innermost progress bar on the terminal's last line, and erase it before anything else is printed.

    Rich's live display is not used: it would redirect standard output to the bar's stream, and would have to be
    imported even by commands that finish before a bar is shown.
    """
    if not sys.stderr.isatty() or os.environ.get("TERM") == "dumb":
        yield
        return
    line, ended, streams = _ProgressLine(sys.stderr), threading.Event(), (sys.stdout, sys.stderr)
    thread = threading.Thread(target=line.draw_until, args=(ended,), daemon=True)
    sys.stdout, sys.stderr = (_Erasing(stream, line) for stream in streams)
    progress.erasers.append(line.erase)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        progress.erasers.remove(line.erase)
        sys.stdout, sys.stderr = streams


def bar_text(bar: progress.Bar, elapsed_s: float) -> str:
    if bar.total:
        cells, count = "#" * (_CELLS * min(bar.done, bar.total) // bar.total), f"{bar.done:,}/{bar.total:,}  "
    else:
        cells = "-" * (int(elapsed_s / _REDRAW_S) % (_CELLS - _PULSE_CELLS + 1)) + "#" * _PULSE_CELLS
        count = f"{bar.done:,}  " if bar.done else ""
    minutes, seconds = divmod(int(elapsed_s), 60)
    return f"[{cells:-<{_CELLS}}]  {count}{minutes}:{seconds:02}  {bar.label}"


class _ProgressLine:
    def __init__(self, terminal: TextIO) -> None:
        self._terminal = terminal
        self._is_drawn = False

    def draw_until(self, ended: threading.Event) -> None:
        ended.wait(BAR_DELAY_S)
        with contextlib.suppress(OSError):  # The work continues if the terminal is gone.
            while not ended.wait(_REDRAW_S):
                with progress.drawing:
                    self._draw()
            self.erase()

    def _draw(self) -> None:
        bars = list(progress.open_bars)
        if bars and all(bar.label for bar in bars):
            columns = os.get_terminal_size(self._terminal.fileno()).columns or 80
            self._write(bar_text(bars[-1], time.monotonic() - bars[-1].start_s)[: columns - 1])

    def erase(self) -> None:
        if self._is_drawn:
            self._write("")

    def _write(self, text: str) -> None:
        self._is_drawn = bool(text)
        self._terminal.write(_ERASE + text)
        self._terminal.flush()


class _Erasing:
    def __init__(self, stream: TextIO, line: _ProgressLine) -> None:
        self._stream, self._line = stream, line

    def write(self, text: str) -> int:
        with progress.drawing:
            self._line.erase()
            return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
