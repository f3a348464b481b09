"""Opening the accounts of partners and of savings, where an overdraft needs a second approver."""

import asyncio
import json
import shutil

import pytest
from click.testing import CliRunner

from cluster.cli import main
from node.ledger.columns import Column
from tests.service.approvals.test_proposals import ALL, BOUNDED, Operators
from tests.service.served import running

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
SETTLEMENT = "connector open-account west --kind settlement"


class Office(Operators):
    def __init__(self, folder):
        super().__init__(folder)
        self.node.put_rules()
        own, self._file = self._authority.issue("operator", "amina"), folder / "cluster.toml"
        (folder / "own").mkdir()
        for source, name in ((own.ca, "ca.crt"), (own.cert, "operator-amina.crt"), (own.key, "operator-amina.key")):
            shutil.copy(source, folder / "own" / name)
        nodes = f'nodes.n1 = "127.0.0.1:{self._port}"'
        self._file.write_text(f'currency = "KES"\nperson = "amina"\ncertificates = "own"\n{nodes}\n')

    async def run(self, command, exit_code=0):
        words = ["--cluster", str(self._file), *command.split(), "-o", "json"]
        result = await asyncio.to_thread(CliRunner().invoke, main, words, env={"KIBUBU_CLUSTER": None})
        assert result.exit_code == exit_code, result.output
        return json.loads(result.stdout)

    def may_owe(self, printed):
        number = printed.get("account_number") or next(iter(printed["accounts"].values()))
        return not self.node.store.columns[number, Column.FLAGS] & BOUNDED


@pytest.fixture
async def office(tmp_path):
    async with running(Office(tmp_path)) as made:
        yield made


@pytest.mark.parametrize("command", ["connector open-account telco", SETTLEMENT, "savings open-accounts"])
async def test_the_account_gets_its_overdraft_only_after_approval(office, command):
    await office.put("amina", 1, "two_persons", ALL)
    first = await office.run(command)
    assert (first["status"], office.may_owe(first)) == ("waits", False)
    await office.decide("baraka", first["proposal_id"], approve=False)
    second = await office.run(command)
    assert not office.may_owe(second)
    assert (await office.decide("baraka", second["proposal_id"])).outcome == "ok"
    assert office.may_owe(first)
    assert "proposal_id" not in await office.run(command)


async def test_without_maker_checker_the_account_has_its_overdraft_at_once(office):
    printed = await office.run(SETTLEMENT)
    assert ("proposal_id" in printed, office.may_owe(printed)) == (False, True)


@pytest.mark.parametrize("has_maker_checker", [False, True])
async def test_a_prefunded_partner_never_gets_an_overdraft_from_a_repeat(office, has_maker_checker):
    if has_maker_checker:
        await office.put("amina", 1, "two_persons", ALL)
    printed = await office.run(f"{SETTLEMENT} --prefunded")
    for command in (SETTLEMENT, SETTLEMENT, "connector open-account west"):
        assert "another kind or prefunding" in str(await office.run(command, exit_code=1))
    assert ("proposal_id" in printed, office.may_owe(printed)) == (False, False)
