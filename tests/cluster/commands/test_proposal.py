"""What two persons must agree on, by the `kibubu` command: it says that it waits and who decides how."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from node.warm_up import warm_up
from tests.cluster import command
from tests.cluster.one_node import served

RULES = 'documents = ["rates"]\naccounts = ["pin"]\ntransfers = ["issue"]\n'
pytestmark = pytest.mark.timeout(300)  # the first transfer of a machine waits for the compiler


@pytest.fixture
def kibubu(tmp_path: Path) -> Iterator[Callable[..., str]]:
    warm_up()
    with served(tmp_path) as (layout, node):
        node.people()
        yield partial(command.kibubu, layout)


@pytest.fixture
def file(tmp_path: Path) -> Callable[[str], Path]:
    def written(text: str) -> Path:
        (tmp_path / "file.toml").write_text(text, encoding="utf-8")
        return tmp_path / "file.toml"

    return written


def proposal_in(said: str) -> str:
    found = re.search(r"waits for another person: proposal ([0-9]{8}-[0-9a-f]{10})\n", said)
    assert found, said
    assert f"kibubu proposal approve {found[1]} --as NAME" in said
    return found[1]


def test_documents_pins_and_issued_money_wait(kibubu: Callable[..., str], file: Callable[[str], Path]) -> None:
    key = ("--key", "KES/UGX")
    assert "rates KES/UGX version 1 is in force" in kibubu("document", "put", "rates", file('rate = "28"\n'), *key)
    assert "two_persons all version 1 is in force" in kibubu("document", "put", "two_persons", file(RULES))
    rate = proposal_in(kibubu("document", "put", "rates", file('rate = "30"\n'), *key, "--as", "amina"))
    pin = proposal_in(kibubu("account", "reset-pin", "254712000001", "--pin", "7531"))
    money = proposal_in(kibubu("transfer", "system:KES/issuance", "254712000002", "500", "--as", "amina"))
    listed = kibubu("proposal", "list")
    assert all(one in listed for one in (rate, pin, money))
    assert '-rate = "28"\n+rate = "30"\n' in kibubu("proposal", "show", rate)
    assert "+a PIN that its owner must change at once" in kibubu("proposal", "show", pin)
    own = kibubu("proposal", "approve", rate, "--as", "amina", "--yes", fails=True)
    assert "must be approved by another person" in own
    assert kibubu("document", "show", "rates", "KES/UGX") == 'rate = "28"\n'
    for one in (rate, money):
        assert "approved by baraka" in kibubu("proposal", "approve", one, "--as", "baraka", "--yes")
    assert "refused by baraka" in kibubu("proposal", "refuse", pin, "--as", "baraka")
    assert "refused by baraka already" in kibubu("proposal", "approve", pin, "--as", "chichi", "--yes", fails=True)
    assert kibubu("document", "show", "rates", "KES/UGX") == 'rate = "30"\n'
    assert "amina and baraka" in kibubu("document", "list", "rates")
    assert rate not in kibubu("proposal", "list")
    assert "approved by baraka" in kibubu("proposal", "list", "--decided")
    assert "there is no proposal x" in kibubu("proposal", "show", "x", fails=True)


def test_approvals_lists_a_request_and_shows_why_it_was_rejected(
    kibubu: Callable[..., str], file: Callable[[str], Path]
) -> None:
    kibubu("document", "put", "two_persons", file(RULES))
    money = proposal_in(kibubu("transfer", "system:KES/issuance", "254712000002", "500", "--as", "amina"))
    assert re.search(rf"transfer .*{money}.*Transfer by the operator: KES 500.00.*amina", kibubu("approvals", "list"))
    (listed,) = json.loads(kibubu("approvals", "list", "-o", "json"))["approvals"]
    assert (listed["request_id"], listed["state"], listed["approvers_missing"]) == (money, "waits", 1)
    assert f"approve with: kibubu proposal approve {money} --as NAME" in kibubu("approvals", "show", money)
    kibubu("proposal", "refuse", money, "--as", "baraka", "--reason", "No [bank] slip")
    assert money not in kibubu("approvals", "list")
    assert "rejected by baraka: No [bank] slip" in kibubu("approvals", "show", money)
    assert "reason: No [bank] slip" in kibubu("proposal", "show", money)
    assert "No approval request has the ID x" in kibubu("approvals", "show", "x", fails=True)


def test_the_amount_for_two_analysts_is_raised_by_two(kibubu: Callable[..., str]) -> None:
    change = partial(kibubu, "fraud", "thresholds", "set")
    assert "version 1 is in force" in change("two_person_above_minor=1000", "--author", "Chief")
    shown = kibubu("fraud", "thresholds", "show")
    assert "version 1 by operator" in shown
    proposal = proposal_in(change("two_person_above_minor=1001"))
    assert "two_person_above_minor = 1000\n" in kibubu("fraud", "thresholds", "show")
    said = kibubu("proposal", "approve", proposal, "--as", "baraka", "--yes")
    assert "-two_person_above_minor = 1000\n+two_person_above_minor = 1001\n" in said
    assert "two_person_above_minor = 1001\n" in kibubu("fraud", "thresholds", "show")
