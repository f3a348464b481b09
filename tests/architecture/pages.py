"""The pages of docs/ that are made from the code: `python -m tests.architecture.pages` writes them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from cluster.cli import main
from cluster.setup.grafana import DASHBOARD
from tests.architecture.monitoring_pages import alerts, metrics
from tests.architecture.settings_tables import for_hosts, with_fresh_tables
from tests.architecture.status_page import statuses
from tests.cluster.grafana import dashboard

DOCS = Path(__file__).resolve().parents[2] / "docs"


def commands() -> str:
    """Every command, from the program's own help."""
    lines = ["# Commands", "", "This page lists every command. It is generated from the output of `--help`."]
    lines += ["[Scripting](../integrate/scripting.md) explains `--output json`, `--home`, `--cluster`"]
    lines += ["and the exit codes.", ""]
    for name, command in sorted(main.commands.items()):
        if not command.hidden:
            lines += [f"## kibubu {name}", "", *_described(f"kibubu {name}", command)]
    return "\n".join(lines).rstrip() + "\n"


def _described(name: str, command: click.Command) -> Iterator[str]:
    yield from (" ".join(f"{command.help or ''} {command.epilog or ''}".split()), "")
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield from _usage(name, command)
    for part, one in sorted(getattr(command, "commands", {}).items()):
        if not one.hidden:
            yield from (f"### kibubu {name.partition(' ')[2]} {part}", "", *_described(f"{name} {part}", one))


def _usage(name: str, command: click.Command) -> Iterator[str]:
    context = click.Context(command, info_name=name)
    pieces = [piece for piece in command.collect_usage_pieces(context) if piece != "[OPTIONS]"]
    yield from ("```", " ".join([name, *pieces]), "```", "")
    records = (option.get_help_record(context) for option in command.params if _is_own(option))
    options = [f"- `{option}` {_escaped(' '.join(says.split()))}".rstrip() for option, says in filter(None, records)]
    yield from (*options, "") if options else ()


def _is_own(option: click.Parameter) -> bool:
    return isinstance(option, click.Option) and option.name != "output_format"


def _escaped(text: str) -> str:
    return text.replace("<", "&lt;").replace("*", "\\*")


def configuration() -> str:
    """Its text and examples are written by hand, its tables of settings are not."""
    return with_fresh_tables((DOCS / "reference/configuration.md").read_text(encoding="utf-8"))


WHOLLY_MADE = {
    "reference/commands.md": commands,
    "reference/statuses.md": statuses,
    "reference/metrics.md": metrics,
    "reference/alerts.md": alerts,
}
PAGES = {**WHOLLY_MADE, "reference/configuration.md": configuration, "../cluster/host/settings.json": for_hosts}

if __name__ == "__main__":
    for name, make in PAGES.items():
        (DOCS / name).write_text(make(), encoding="utf-8")
    DASHBOARD.write_text(dashboard.as_json(), encoding="utf-8")
