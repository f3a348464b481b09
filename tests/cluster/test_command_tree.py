"""What holds for every command: JSON, the common options, exit codes, completion."""

from __future__ import annotations

import inspect
import json
import os
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from cluster.cli import main
from cluster.operations.credentials import KEY_RIGHTS
from kibubu_client.callbacks import STATES
from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_shared.admin import vocabulary
from tests.cluster.scripted import ScriptedCaller, answer_commands
from tests.cluster.test_cli import ASKING, TARIFF, commands, required
from tests.cluster.test_without_cents import ACCOUNTS


def error_of(*words: object) -> dict[str, Any]:
    result = CliRunner().invoke(main, list(map(str, words)), catch_exceptions=False)
    error = json.loads(result.stdout)["error"]
    assert error["exit_code"] == result.exit_code
    return error


def gives_fields(function: Callable[..., None]) -> bool:
    """Itself, or by a private function of its module."""
    function = inspect.unwrap(function)
    source = inspect.getsource(function)
    helpers = (function.__globals__.get(name) for name in set(re.findall(r"\b(_\w+)\(", source)) - {function.__name__})
    return bool(re.search(r"output\.(result|wide_result|item|event|begin_stream)\(|views\.print_batch", source)) or any(
        map(gives_fields, filter(None, helpers))
    )


def test_no_command_has_only_prose() -> None:
    assert not gives_fields(error_of)
    assert [path for path, command in commands() if not gives_fields(command.callback)] == []


def test_every_usage_error_is_json() -> None:
    for path, _ in commands():
        assert error_of("--output", "json", *path, "--nonsense")["kind"] == "usage"
        assert error_of(*path, "--nonsense", "-o", "json")["exit_code"] == 2


def test_every_command_takes_a_home_and_fails_in_json(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KIBUBU_CLUSTER", "inherited.toml")
    file, before = tmp_path / "file.toml", os.environ.get("KIBUBU_HOME")
    file.write_text(TARIFF)
    common = ("--home", tmp_path / "home", "-o", "json")
    for path, command in ASKING:
        words = (*path, *required(command, file))
        for error in (error_of(*common, *words), error_of(*words, *common)):
            assert error["message"].startswith(f"there is no cluster in {tmp_path}/home;"), path
    assert (os.environ["KIBUBU_CLUSTER"], os.environ.get("KIBUBU_HOME")) == ("inherited.toml", before)


def test_it_must_be_clear_which_cluster_is_meant(tmp_path: Path) -> None:
    assert "not both" in error_of("-ojson", "--home", tmp_path, "status", "--cluster", "file")["message"]
    assert "must not be empty" in error_of("-ojson", "--home", tmp_path, "status", "--home", "")["message"]
    assert "none.toml" in error_of("-ojson", "status", "--cluster", tmp_path / "none.toml")["message"]


def test_an_output_that_was_a_path_stays_one() -> None:
    assert main.commands["bench"].make_context("bench", ["--output", "json"]).params["output"] == Path("json")


@pytest.mark.parametrize(
    ("failure", "code"), [(KibubuError, 1), (NotAppliedError, 3), (UnknownOutcomeError, 4), (KeyboardInterrupt, 4)]
)
def test_a_script_learns_whether_money_may_have_moved(
    monkeypatch: pytest.MonkeyPatch, failure: type, code: int
) -> None:
    answer_commands(monkeypatch, caller := ScriptedCaller(LookupAccounts=ACCOUNTS, CreateTransfers=failure()))
    error = error_of("transfer", "#1", "#2", 5, "--output=json")
    assert (error["exit_code"], error["id"]) == (code, caller.asked["CreateTransfers"].transfers[0].id.hex())
    assert ("may have been applied" in error["message"]) == (code == 4)
    assert CliRunner().invoke(main, ["transfer", "#1", "#2", "5"]).exit_code == code


def test_options_offer_what_the_protocol_has() -> None:
    assert (tuple(KEY_RIGHTS), tuple(STATES)) == (vocabulary.RIGHT_NAMES, vocabulary.DELIVERY_STATES)


def test_bash_completes_commands_options_and_values(tmp_path: Path) -> None:
    program = tmp_path / "kibubu"
    program.write_text(f"#!{sys.executable}\nfrom cluster.cli import main\nmain()\n")
    program.chmod(0o755)
    script = """
        eval "$(kibubu completion bash)"
        tab() {
            COMP_WORDS=("$@") COMP_CWORD=$(($# - 1)) COMPREPLY=()
            _kibubu_completion kibubu
            echo "${COMPREPLY[@]}"
        }
        tab kibubu account fre
        tab kibubu -o json status --ch
        tab kibubu pay --pin - --currency UG
        cat
    """
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    lines = subprocess.check_output(["bash", "-c", script], env=environment, input="unread\n", text=True).splitlines()
    assert lines == ["free-number freeze", "--check", "UGX", "unread"]
