"""The overdraft's pages, command and demo set-up, against a leader in this process."""

import contextlib

import pytest
from click.testing import CliRunner

from cluster.commands import shared_options
from cluster.commands import wallet_services as command
from cluster.commands.pay import pay
from cluster.setup import products as demo
from cluster.setup.demo import CUSTOMERS
from node.ledger.columns import AccountKind
from tests.console.office import Office, _Caller
from tests.service.one_node import PIN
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
    assert all(text in care.get(f"{wallet}/overdraft") for text in ("50.50", "Overdue", "Opted in", "Repaid KES 0.00"))
    assert "Overdraft used" in care.get(wallet)
    assert "no overdraft" in care.get(f"/accounts/{world.lender.account}/overdraft")


def test_finance_downloads_the_reports_and_proposes_a_write_off(office, world):
    finance = office.user("juma", "finance")
    assert "50.50" in finance.get("/overdrafts")
    finance.get("/overdrafts?as=csv")
    assert "2000.00,50.00,0.50,50.50,50.50" in finance.last.text
    assert "1-30 1 KES 50.50 31-60 0" in finance.get("/overdrafts/loan-book")
    page = f"/accounts/{world.me.account}/overdraft"
    assert "Propose a write-off" in finance.get(page)
    assert "the customer has died" in finance.post(page, cause="CAUSE_DEATH")
    assert office.run(world.approve(finance.last.url.path.rpartition("/")[2])) == "ok"
    assert all("Written off KES 50.50" in finance.get(one) for one in (page, "/overdrafts"))
    finance.get("/overdrafts/loan-book?as=csv")
    assert "50.50,0.00,0.00,0.00,50.50,0.00,0.00,0" in finance.last.text


def test_lender_uploads_limits_and_a_file_with_an_error_changes_none(office, world, monkeypatch):
    credential = put_key(world.town.node, "credit", [world.lender.account])
    monkeypatch.setattr("console.web.context.RequestContext.credential", credential)
    lender, page = office.user("zuri", "business"), "/business/overdrafts"
    assert "50.50" in lender.get(page)
    good = f"phone,limit\n{world.me.phone},3000\n"
    for line, problem in ((f"{office.bank.friend.phone},70001", "line 3, limit"), ("0799000111,5", "line 3, phone")):
        assert problem in lender.post(page, files={"file": ("limits.csv", (good + line).encode())})
    assert office.run(world.of(world.me)).limit_minor == 200_000
    assert "Limits changed: 1." in lender.post(page, files={"file": ("limits.csv", good.encode())})
    assert office.run(world.of(world.me)).limit_minor == 300_000
    for customer_id, answer in (("x", "line 2, wallet customer ID"), (f"{world.me.account}.0", "Limits changed: 1.")):
        by_id = f"phone,limit,Wallet customer ID,Customer ID\n,1,{customer_id},77\n"
        assert answer in lender.post(page, files={"file": ("limits.csv", by_id.encode())})
    lender.get(f"{page}?as=csv")
    assert "Limits changed: 0." in lender.post(page, files={"file": ("report.csv", lender.last.content)})
    assert "Opening KES 50.50" in lender.get(f"{page}/loan-book")


def test_command_sets_limits_and_reports_debts(office, world, tmp_path, monkeypatch):
    monkeypatch.setattr(shared_options, "_connect", lambda _: contextlib.nullcontext(_Caller(office, "operator/amina")))
    (file := tmp_path / "limits.csv").write_text(f"Simu,Kikomo\n{world.me.phone},0\n0799000111,5\n")

    def run(*words):
        return CliRunner().invoke(command.overdraft, [*map(str, words), "--currency", "KES"]).output

    assert "nothing was changed" in run("limits", file)
    assert "1 of 1 limits changed" in run("limits", file, "--yes", "--errors", tmp_path / "errors.csv")
    assert office.run(world.of(world.me)).limit_minor == 0
    assert "outstanding KES 50.50, of which overdue KES 50.50" in run("report")
    book = " ".join(run("loan-book", "--from", "2026-11-01", "--to", "2026-12-31").split())
    assert all(text in book for text in ("fees KES 0.50", "1-30 days overdue KES 50.50"))
    words = ["write-off", f"#{world.me.account}", "--cause", "fraud"]
    assert "proposal approve" in CliRunner().invoke(command.overdraft, words).output

    words[1] = f"#{1 << 64}"
    assert "there is no account" in CliRunner().invoke(command.overdraft, words).output

    phone = office.run(world.borrower()).phone
    assert "pin_wrong" in run("show", phone, "--pin", "1357")
    assert "opted out" in run("opt-out", phone, "--pin", PIN)
    assert "available KES 2,000.00" in run("opt-in", phone, "--pin", PIN, "--yes")
    words = ["till", phone, office.bank.shop.number, "700", "--pin", PIN, "--yes", "--currency", "KES"]
    for more, result in (([], "insufficient_funds"), (["--borrow"], "borrowed 600.00")):
        shown = CliRunner().invoke(pay, [*words, *more]).output
        assert all(text in shown for text in ("600.00 for 6.00 plus up to 6.00 a day", "due 2027-01-24", result)), shown
    assert "owes KES 606.00" in run("show", phone, "--pin", PIN)
    words[3] = "1300"
    for _ in range(2):  # The retry's quote offers no draw, because the limit is used up.
        assert "borrowed 1,300.00" in CliRunner().invoke(pay, [*words, "--borrow", "--id", "ab" * 16]).output


def test_demo_gets_a_lender_and_limits_once(office):
    (customer,) = office.bank.town.parties([AccountKind.CUSTOMER], phone=CUSTOMERS[0].value)
    for _ in range(2):
        demo.seed_overdraft(_Caller(office, "operator/operator"))
    own = office.run(office.bank.call("GetOverdraft", "care/neema", account_number=customer.account)).overdraft
    assert (own.limit_minor, own.lender_name) == (demo.OVERDRAFT_LIMIT_MINOR, "Kibubu Credit")
