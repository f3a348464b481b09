"""The overdraft's pages, command and demo set-up, against a leader in this process."""

import contextlib

import pytest
from click.testing import CliRunner

from cluster.commands import overdraft as command
from cluster.commands import shared_options
from cluster.setup import overdraft as demo
from cluster.setup.demo import CUSTOMERS
from console.business import accounts
from console.overdrafts import overdraft_pages
from node.ledger.columns import AccountKind
from tests.console.office import Office, _Caller
from tests.service.operations.shop import put_key
from tests.service.products.overdraft.lending import Lending

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler


@pytest.fixture
def office(served, invite, tmp_path, monkeypatch):
    (folder := tmp_path / "ledger").mkdir()
    with contextlib.closing(Office(served, invite, folder, monkeypatch)) as made:
        yield made


@pytest.fixture
def world(office):
    """`me` owes KES 50.50, which is overdue."""
    made = Lending(office.bank)
    made.me = office.run(made.borrower())
    office.run(made.pay(made.me, 15_000))
    office.run(made.days_pass(31))
    office.served.now_ns = made.view.time_ns()
    return made


def test_care_and_finance_see_the_overdue_debt(office, world):
    care, wallet = office.user("neema", "care"), f"/accounts/{world.me.account}"
    care.get(wallet)
    assert f"{wallet}/overdraft" in care.last.text
    assert all(text in care.get(f"{wallet}/overdraft") for text in ("50.50", "Overdue", "Opted in"))
    assert "Overdraft used" in care.get(wallet)
    assert "no overdraft" in care.get(f"/accounts/{world.lender.account}/overdraft")


def test_finance_downloads_the_report(office, world):
    finance = office.user("juma", "finance")
    assert "50.50" in finance.get("/overdrafts")
    finance.get("/overdrafts?as=csv")
    assert "2000.00,50.00,0.50,50.50,50.50" in finance.last.text


def test_lender_uploads_limits_and_a_file_with_an_error_changes_none(office, world, monkeypatch):
    credential = put_key(world.town.node, "credit", [world.lender.account])
    for module in (accounts, overdraft_pages):
        monkeypatch.setattr(module, "credential_of", lambda ctx: credential)
    lender, page = office.user("zuri", "business"), "/business/overdrafts"
    assert "50.50" in lender.get(page)
    good = f"phone,limit\n{world.me.phone},3000\n"
    for line, problem in ((f"{office.bank.friend.phone},70001", "line 3, limit"), ("0799000111,5", "line 3, phone")):
        assert problem in lender.post(page, files={"file": ("limits.csv", (good + line).encode())})
    assert office.run(world.of(world.me)).limit_minor == 200_000
    assert "Limits changed: 1." in lender.post(page, files={"file": ("limits.csv", good.encode())})
    assert office.run(world.of(world.me)).limit_minor == 300_000


def test_command_sets_limits_and_reports_debts(office, world, tmp_path, monkeypatch):
    monkeypatch.setattr(shared_options, "_connect", lambda _: contextlib.nullcontext(_Caller(office, "operator/amina")))
    (file := tmp_path / "limits.csv").write_text(f"Simu,Kikomo\n{world.me.phone},0\n0799000111,5\n")

    def run(*words):
        return CliRunner().invoke(command.overdraft, [*map(str, words), "--currency", "KES"]).output

    assert "nothing was changed" in run("limits", file)
    assert "1 of 1 limits changed" in run("limits", file, "--yes", "--errors", tmp_path / "errors.csv")
    assert office.run(world.of(world.me)).limit_minor == 0
    assert "outstanding KES 50.50, of which overdue KES 50.50" in run("report")


def test_demo_gets_a_lender_and_limits_once(office):
    (customer,) = office.bank.town.parties([AccountKind.CUSTOMER], phone=CUSTOMERS[0].value)
    for _ in range(2):
        demo.seed(_Caller(office, "operator/operator"))
    own = office.run(office.bank.call("GetOverdraft", "care/neema", account_number=customer.account)).overdraft
    assert (own.limit_minor, own.lender_name) == (demo.LIMIT_MINOR, "Kibubu Credit")
