"""What `kibubu backups` prints about a damaged store. tests/backups has the work behind it."""

import json

import pytest
from click.testing import CliRunner

from cluster.cli import main

DAMAGED = {"copies": [], "damaged_copies": ["76b969c8"]}
ANSWERS = {"list": DAMAGED, "check": DAMAGED, "repair": {"deleted_copies": ["76b969c8"]}}


@pytest.fixture
def actions(monkeypatch):
    called = []
    monkeypatch.setattr("cluster.operations.backups.call_as_node", lambda one: called.append(one) or ANSWERS[one])
    return called


@pytest.mark.usefixtures("actions")
@pytest.mark.parametrize(("command", "exit_code"), [("list", 0), ("check", 1)])
def test_damaged_copies_are_named_with_the_way_out(command, exit_code):
    result = CliRunner().invoke(main, ["backups", command])
    assert result.exit_code == exit_code
    assert "These copies are damaged: 76b969c8. Run `kibubu backups repair`." in result.output


def test_repair_deletes_nothing_without_confirmation(actions):
    refused = CliRunner().invoke(main, ["backups", "repair"])
    assert (refused.exit_code, actions) == (2, ["list"])
    assert "deletes the damaged copies 76b969c8. The store has NO other copy" in refused.output
    result = CliRunner().invoke(main, ["backups", "repair", "--yes", "-o", "json"])
    assert json.loads(result.stdout) == ANSWERS["repair"]
