"""`kibubu backups restore` says what is lost before it does anything. The node's program is played."""

import pytest
from click.testing import CliRunner

from cluster.cli import main

LOSS = "Every later payment is lost."


@pytest.fixture
def calls(monkeypatch):
    calls = []

    def call_as_node(*words):
        calls.append(words)
        return {"node": "host1", "copy": "0a1b2c3d", "loss": LOSS, "kept": "before-restore/1"}

    monkeypatch.setattr("cluster.operations.backups.call_as_node", call_as_node)
    return calls


@pytest.mark.parametrize(("answer", "restored"), [("n", []), ("y", [("restore", "--copy=0a1b2c3d")])])
def test_only_the_copy_that_was_agreed_to_is_restored(calls, monkeypatch, answer, restored):
    monkeypatch.setattr("cluster.confirmation.somebody_is_there", lambda: True)
    assert LOSS in CliRunner().invoke(main, ["backups", "restore", "latest"], input=answer).output
    assert calls == [("plan", "--copy=latest"), *restored]


@pytest.mark.parametrize("words", [["latest"], ["--yes"], ["latest", "--join", "--yes"]])
def test_a_script_says_yes_and_names_one_copy(calls, words):
    assert CliRunner().invoke(main, ["backups", "restore", *words]).exit_code == 2
    assert "restore" not in [action for action, _ in calls]
