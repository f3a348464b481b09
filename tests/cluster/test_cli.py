"""What a newcomer reads on the screen, without a cluster."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from cluster.cli import SECTIONS, main
from cluster.command_tree import Root
from cluster.commands.local import _print_addresses
from cluster.setup.config_files import prepare
from kibubu_shared.admin.layout import Layout

COMMANDS = (
    "up", "down", "status", "kill", "start", "pause", "resume", "transfer", "balance", "statement", "verify", "bench",
    "chaos", "fraud", "trial-balance", "receipt",
)  # fmt: skip


TARIFF = (Path(__file__).parents[2] / "node/payments/tariffs/kenya-2023-07-29.toml").read_text(encoding="utf-8")


def kibubu(home: Path, *arguments: str) -> tuple[int, str]:
    environment = {"KIBUBU_HOME": str(home), "KIBUBU_PORT_BASE": "23000"}
    result = CliRunner().invoke(main, arguments, env=environment)
    return result.exit_code, result.output


def test_every_command_is_there_and_explains_itself(tmp_path: Path) -> None:
    _, shown = kibubu(tmp_path, "--help")
    for name in COMMANDS:
        assert f"\n  {name}" in shown
        code, explained = kibubu(tmp_path, name, "--help")
        assert code == 0
        assert len(explained.splitlines()[2].strip()) > 10


def help_pages(group: click.Group, *words: str) -> Iterator[str]:
    yield CliRunner().invoke(main, [*words, "--help"], terminal_width=78).output
    for name, command in group.commands.items():
        if isinstance(command, click.Group):
            yield from help_pages(command, *words, name)


def test_no_summary_is_cut_off() -> None:
    lines = [line for page in help_pages(main) for line in page.splitlines() if not line.startswith("Usage:")]
    assert [line for line in lines if line.endswith("...")] == []


def test_help_is_grouped_by_task() -> None:
    page = next(help_pages(main))
    for heading, names in SECTIONS.items():
        rows = [line.split() for line in page.partition(f"\n{heading}:\n")[2].partition("\n\n")[0].splitlines()]
        assert [row[0] for row in rows] == [name for name in names if name in main.commands]


VERBS = {
    "Approve", "Block", "Cancel", "Change", "Check", "Close", "Compare", "Copy", "Create", "Decide", "Delete", "Detach",
    "Estimate", "Export", "Pause",
    "Freeze", "Generate", "Import", "Initialise", "Inject", "Inspect", "Install", "Invite", "Issue", "Kill",
    "Label", "List", "Load", "Look", "Make", "Manage", "Measure", "Move", "Open", "Pay", "Prepare", "Print", "Propose",
    "Quote", "Re-enable", "Read", "Receive", "Recompute", "Record", "Register", "Reject", "Release", "Remove", "Renew",
    "Replace", "Report", "Resend", "Restart", "Restore", "Resume", "Review", "Revoke", "Rotate", "Run", "Set", "Show",
    "Start", "Stop", "Store", "Submit", "Suspend", "Switch", "Test", "Train", "Unfreeze",
}  # fmt: skip


def groups(group: click.Group = main) -> Iterator[click.Group]:
    yield group
    for command in group.commands.values():
        if isinstance(command, click.Group):
            yield from groups(command)


def test_every_summary_begins_with_a_verb_and_fits_on_its_line() -> None:
    for group in groups():
        listed = {name: one.short_help or "" for name, one in group.commands.items() if not one.hidden}
        lines = [f"  {name:{max(map(len, listed))}}  {summary}" for name, summary in listed.items()]
        assert [line for line in lines if len(line) > 78 or line.split()[1].rstrip(",") not in VERBS] == []


def test_every_option_is_explained_in_a_sentence() -> None:
    options = [(path, one) for path, command in commands() for one in command.params if isinstance(one, click.Option)]
    assert [(path, one.name) for path, one in options if not re.fullmatch(r"[A-Z]\S* .*[.\]]", one.help or "")] == []


@pytest.mark.parametrize(
    ("group", "name", "old_name"),
    [
        ("", "certificate", "certificates"),
        ("account", "unfreeze", "thaw"),
        ("api key", "revoke", "withdraw"),
        ("certificate", "revoke", "withdraw"),
        ("fraud", "reject", "refuse"),
        ("host", "ca", "authority"),
        ("proposal", "reject", "refuse"),
        ("reversal", "reject", "refuse"),
    ],
)
def test_help_lists_the_standard_name_and_the_old_name_still_works(group: str, name: str, old_name: str) -> None:
    def page(*words: str) -> str:
        result = CliRunner().invoke(main, [*group.split(), *words, "--help"])
        assert result.exit_code == 0
        # Click caches a command's help option, so its names depend on which test used the command first.
        return "".join(line for line in result.output.splitlines(keepends=True) if "--help  " not in line)

    assert f"\n  {name} " in page()
    assert f"\n  {old_name} " not in page()
    note = f"\n  The earlier name `{old_name}` also works.\n"
    assert page(name).partition("\n\n")[2] == page(old_name).partition("\n\n")[2] + note


def test_a_command_without_a_section_is_still_listed() -> None:
    root = Root("kibubu", modules={".local": ["up", "down"]}, sections={"Begin": ["up"], "Empty": ["x"]})
    assert (
        CliRunner()
        .invoke(root, ["--help"])
        .output.endswith(
            "Begin:\n  up    Start the local cluster.\n\nOther commands:\n  down  Stop the local cluster.\n"
        )
    )


# They make a cluster, a town or a model of their own, or read nothing of one.
WITHOUT_CLUSTER = {
    ("up",), ("down",), ("bench",), ("chaos",), ("simulate",), ("fraud", "evaluate"), ("fraud", "bands"),
    ("fraud", "trial"), ("completion",), ("init",), ("profile", "check"),
    ("fraud", "simulate"), ("fraud", "train"), ("fraud", "analyst"), ("kill",), ("pause",), ("resume",),
    ("backups", "init"), ("backups", "list"), ("backups", "check"), ("backups", "repair"), ("backups", "restore"),
    ("backups", "prune"), ("backups", "arrivals"),
}  # fmt: skip
OF_A_PLAN = {"host", "hsm"}  # With all their arguments, they work on a plan's folder or on a host.


def commands(of: click.Group = main, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], click.Command]]:
    for name, command in of.commands.items():
        if isinstance(command, click.Group):
            yield from commands(command, (*path, name))
        if not isinstance(command, click.Group) or command.invoke_without_command:
            yield (*path, name), command


ASKING = [(path, command) for path, command in commands() if path not in WITHOUT_CLUSTER and path[0] not in OF_A_PLAN]
RIGHT = {"amount": "5", "id": "ab" * 16, "uuid": "ab" * 16, "integer range": "1", "datetime": "2026-11-24"}


def right(parameter: click.Parameter, file: Path) -> str:
    """A value that the command line itself has nothing against."""
    if isinstance(parameter.type, click.Choice):
        return str(next(iter(parameter.type.choices)))
    if isinstance(parameter.type, click.Path):
        return str(file)
    return "5" if parameter.name in ("amount", "number") else RIGHT.get(parameter.type.name, "x")


def required(command: click.Command, file: Path) -> list[str]:
    options = [
        p for p in command.params if isinstance(p, click.Option) and (p.required or p.prompt or p.name == "before")
    ]
    arguments = [right(p, file) for p in command.params if isinstance(p, click.Argument)]
    return [word for p in options for word in (p.opts[0], right(p, file))] + arguments


def test_there_is_something_to_try() -> None:
    assert len(ASKING) > 35
    assert {path for path, _ in commands()} > WITHOUT_CLUSTER


@pytest.mark.parametrize(("path", "command"), ASKING, ids=lambda one: "-".join(one) if isinstance(one, tuple) else "")
def test_without_a_cluster_the_way_to_one_is_named(
    tmp_path: Path, path: tuple[str, ...], command: click.Command
) -> None:
    home = tmp_path / "home"
    file = tmp_path / "file.toml"
    file.write_text(TARIFF if path[0] != "bulk" else "phone,amount,reference\n254712000001,5,x\n")
    code, shown = kibubu(home, *path, *required(command, file))
    assert (code, shown) == (1, f"Error: there is no cluster in {home}; `kibubu up` makes one\n")
    assert not home.exists()


@pytest.mark.parametrize(("path", "command"), ASKING, ids=lambda one: "-".join(one) if isinstance(one, tuple) else "")
def test_rubbish_is_refused_by_the_name_of_its_field(
    tmp_path: Path, path: tuple[str, ...], command: click.Command
) -> None:
    file = tmp_path / "file"
    file.write_text("")
    needed = [p for p in command.params if isinstance(p, click.Option) and p.required]
    arguments = [p for p in command.params if isinstance(p, click.Argument)]
    for wrong in command.params:
        if wrong.type.name in ("text", "directory", "boolean", "file", "filename", "path"):
            continue  # anything may stand there
        named = [wrong.opts[0], "!"] if isinstance(wrong, click.Option) else []
        words = ["!" if p is wrong else right(p, file) for p in arguments]
        others = [word for p in needed if p is not wrong for word in (p.opts[0], "x")]
        code, shown = kibubu(tmp_path / "home", *path, *named, *others, *words)
        assert code == 2, shown
        assert f"Error: Invalid value for '{named[0] if named else ''}" in shown
        assert "'!'" in shown
    assert not (tmp_path / "home").exists()


def test_a_restore_that_fails_leaves_all_data_where_it_was(tmp_path: Path) -> None:
    home = tmp_path / "home"
    layout = Layout(home, 23_000)
    prepare(layout)
    for name in ("n1", "n3", "sms"):
        layout.data_dir(name).mkdir(parents=True, exist_ok=True)
        (layout.data_dir(name) / "books").write_text(name)
    before = sorted(home.rglob("*"))
    code, shown = kibubu(home, "restore", str(tmp_path / "nothing"))
    assert code == 1
    assert "nothing holds no backup" in shown
    assert sorted(home.rglob("*")) == before
    assert (layout.data_dir("n3") / "books").read_text() == "n3"


def test_down_without_a_cluster_does_nothing(tmp_path: Path) -> None:
    assert kibubu(tmp_path, "down") == (0, "nothing was running\n")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("action", ["kill", "pause", "resume"])
def test_what_does_not_run_is_said(tmp_path: Path, action: str) -> None:
    assert kibubu(tmp_path, action, "n2") == (1, "Error: n2 is not running\n")


def test_a_wrong_environment_is_one_line(tmp_path: Path) -> None:
    result = CliRunner().invoke(main, ["status"], env={"KIBUBU_HOME": str(tmp_path), "KIBUBU_PORT_BASE": "80"})
    assert result.exit_code == 1
    assert result.output == "Error: KIBUBU_PORT_BASE: must be 1024..65435, is '80'\n"


def test_without_prometheus_no_query_is_offered(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    layout = Layout(home=tmp_path, port_base=23_000)
    _print_addresses(layout, "decide", has_demo=True)
    shown = capsys.readouterr().out
    assert "Prometheus  left out" in shown
    assert "api/v1/query" not in shown
    assert "a real cluster begins by watching" in shown
    assert "text=1*0712000002*500*2468" in shown
    assert "kibubu transfer 254712000001 254712000002 500" in shown
    _print_addresses(layout, "watch", has_demo=False)
    shown = capsys.readouterr().out
    assert "kibubu account register" in shown
    assert "2547" not in shown
