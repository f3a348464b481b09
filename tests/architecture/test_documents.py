"""What the manual names is there: files, modules, options, links, and every `kibubu` command as it is written."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from unittest.mock import patch

import click
import pytest

from cluster import output
from cluster.cli import main
from tests.architecture.pages import DOCS, PAGES, WHOLLY_MADE

ROOT = DOCS.parent
MANUAL = [ROOT / "README.md", ROOT / "ARCHITECTURE.md", *sorted(DOCS.rglob("*.md"))]
POLICIES = [ROOT / "SECURITY.md", ROOT / "CONTRIBUTING.md"]
GENERATED = {DOCS / name for name in WHOLLY_MADE}
ENDS = (".py", "/__main__.py")
PACKAGES = (
    "node",
    "kibubu_client",
    "kibubu_shared",
    "ussd_edge",
    "api_edge",
    "fraud",
    "cluster",
    "console",
    "connectors",
    "tests",
    "proto",
)
_ANY = "|".join(PACKAGES)
_PATH = re.compile(rf"`((?:{_ANY})/[\w./*-]+|[\w*]+\.py)`")
_MODULE = re.compile(rf"python -m ((?:{_ANY})[\w.]*)")
_OPTION = re.compile(r"(?<![\w-])(--[a-z]+(?:-[a-z]+)*)\b(?!-)")
_LINK = re.compile(r"\]\((?!https?://)([^)#]*)(?:#([^)]*))?\)")
_COMMAND = re.compile(r"(?:^|&& |`)(?:\.venv/bin/)?(kibubu [^`\n]*?)(?= &&| \||`|\n|$)", re.MULTILINE)
_RUN_ON_HOSTS = re.compile(r"^```sh\n# on .*?^```$", re.MULTILINE | re.DOTALL)  # by a real shell, in tests/hosts
_FOREIGN = {"--data-urlencode", "--help"}  # curl's; every command's
_FOREIGN |= {"--rm", "--from-file", "--dry-run", "--server-side", "--replicas"}  # of docker and kubectl
_FOREIGN |= {"--current", "--namespace", "--from-env-file", "--for", "--timeout", "--entrypoint"}  # also of those two
_FOREIGN |= {"--set", "--take-ownership", "--force-conflicts"}  # of helm
_FOREIGN |= {"--init-token", "--free", "--label"}  # of softhsm2-util
_FOREIGN |= {"--append-only", "--addr", "--htpasswd"}  # of rclone


@cache
def _sources() -> str:
    programs = [path for name in PACKAGES if name != "tests" for path in (ROOT / name).rglob("*.py")]
    return "".join(path.read_text(encoding="utf-8") for path in programs)


def wrong_in(text: str, folder: Path = ROOT) -> list[str]:
    wrong = [path for path in _PATH.findall(text) if not _is_there(path)]
    wrong += [
        name for name in _MODULE.findall(text) if not any(_is_there(name.replace(".", "/") + end) for end in ENDS)
    ]
    wrong += [option for option in _OPTION.findall(text) if option not in _sources() and option not in _FOREIGN]
    wrong += [
        f"{link}#{part}"
        for link, part in _LINK.findall(text)
        if not (_leads_somewhere(folder / link, part) if link else part in _anchors(text))
    ]
    return wrong + [problem for command in _COMMAND.findall(text) for problem in _wrong_in_command(command)]


def _is_there(path: str) -> bool:
    """A bare name is a module of the folder that its paragraph speaks of, so any folder will do."""
    if "/" not in path:
        return any(next((ROOT / name).rglob(path), None) for name in PACKAGES)
    found = [
        path,
        f"{path}.py",
        f"{path.rpartition('.')[0]}.py",
    ]  # `a/b`, and a name in it: `node/x/host.Host`
    return any(next(ROOT.glob(one.rstrip("/")), None) for one in found if one != ".py")


def _leads_somewhere(target: Path, part: str) -> bool:
    return target.exists() and (not part or part in _anchors(target.read_text(encoding="utf-8")))


def _anchors(text: str) -> set[str]:
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def _wrong_in_command(line: str) -> Iterator[str]:
    """Parsed as the program would, and not run. Files that it names need not be there."""
    words = shlex.split(line, comments=True)[1:]
    command: click.Command = main
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        name = words.pop(0)
        if name not in command.commands:
            yield f"{line}: there is no {name}"
            return
        command = command.commands[name]
    if not words or words[0] == "--help":
        return  # named, not called
    try:
        with patch.dict(os.environ), output.command_output():  # --cluster and --output act while they are parsed
            command.make_context(line, words)
    except click.UsageError as error:
        if "does not exist" not in error.message:
            yield f"{line}: {error.message}"


@pytest.fixture(autouse=True)
def _pin(monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands that need one would ask."""
    monkeypatch.setenv("KIBUBU_PIN", "2468")


@pytest.mark.parametrize(
    "page",
    [page for page in (*MANUAL, *POLICIES) if page not in GENERATED],
    ids=lambda page: str(page.relative_to(ROOT)),
)
def test_what_a_page_names_is_there(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    is_run = page.parent.name == "hosts" and page.name != "containers.md"
    assert wrong_in(_RUN_ON_HOSTS.sub("", text) if is_run else text, page.parent) == []


@pytest.mark.parametrize("name", PAGES)
def test_a_page_made_from_the_code_is_fresh(name: str) -> None:
    written = (DOCS / name).read_text(encoding="utf-8")
    assert written == PAGES[name](), "python -m tests.architecture.pages writes it"


def test_every_page_can_be_found_from_the_readme() -> None:
    linked = {
        (index.parent / link).resolve()
        for index in MANUAL
        if index.name == "README.md"
        for link, _ in _LINK.findall(index.read_text(encoding="utf-8"))
    }
    assert set(MANUAL[1:]) - linked == set()


@pytest.mark.parametrize(
    "planted",
    [
        "`node/ledger/gone.py`", "`it_is_gone.py`", "python -m cluster.gone", "--gone-for-good", "[gone](gone.md)",
        "[gone](README.md#gone)", "`kibubu gone`", "kibubu status --seconds 3", "kibubu pay send", "kibubu tariff gone",
        "[gone](#gone)",
    ],
)  # fmt: skip
def test_what_is_not_there_is_found(planted: str) -> None:
    assert len(wrong_in(planted)) == 1
