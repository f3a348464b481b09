"""`kibubu statement --for-customer` against a node: on the terminal, and as files that other programs read back."""

from __future__ import annotations

import asyncio
import csv
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from kibubu.payments.v1 import payments_pb2
from pypdf import PdfReader
from rich.console import Console

from cluster.setup.demo import TIERS_FILE
from kibubu_shared.admin.access.certificates import ensure_certificates
from kibubu_shared.admin.layout import Layout
from node.warm_up import warm_up
from tests.cluster.command import kibubu
from tests.cluster.one_node import served
from tests.service.leader import Leader
from tests.service.one_node import OneNode

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
STATEMENT = ("statement", "0712000001", "--for-customer")
LONG = "Oluwadamilola Chukwuemeka-Wanjiku Abdulrahman Nkosinathi Odhiamb"
NAMES = ("Ọláyínká Ṣẹ̀gun Ɗanjuma", "محمد عبد الله", "አበበ ቢቂላ", "王壮🥦", LONG, "W" * 64, "=1+1 [/b] {nb}\x1b[2J\u202e")
SENDS = 42
LINES = SENDS + 3


async def a_month(node: OneNode) -> None:
    node.people()
    node.agents()
    leader = Leader(node)
    for number, name in enumerate(NAMES):
        node.account("msisdn", f"25472200000{number}", name=name)
    for number in range(SENDS):
        leader.now_ns += 3_600 * 10**9
        await leader.pay(number + 1, payee=f"072200000{number % len(NAMES)}", amount_minor=15_000)
    await leader.pay(100, kind=payments_pb2.PAYMENT_KIND_CASH_OUT, payee="20001", amount_minor=100_000)
    await leader.pay(101, kind=payments_pb2.PAYMENT_KIND_SEND_TO_UNREGISTERED, payee="0733000000")


@pytest.fixture(scope="module")
def layout(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Layout]:
    warm_up()
    with served(tmp_path_factory.mktemp("statement")) as (made, node):
        ensure_certificates(made.certificates, [("operator", "operator")])
        asyncio.run(a_month(node))
        yield made


def test_a_spreadsheet_of_several_pages(layout: Layout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kibubu_shared.admin.reports.books.PAGE_SIZE", 7)
    assert kibubu(layout, *STATEMENT, "--csv", tmp_path / "s.csv").startswith(f"{LINES} lines in")
    titles, voucher, cash, *others, opening, closing = (tmp_path / "s.csv").read_text("utf-8").splitlines()
    assert (
        titles == "\ufefftime,receipt,kind,name,number,reference,in,out,fee,commission,balance,currency,status,reserved"
    )
    assert re.fullmatch(r"2026-11-26 03:00:00,UKQ\w{7},", cash[:31])
    assert cash[31:] == "Cash withdrawn,Agent One,20001,,0.00,1000.00,29.00,0.00,2377.00,KES,Completed,0.00"
    assert voucher[31:] == "Voucher sent,,0733 000000,,0.00,0.00,0.00,0.00,2377.00,KES,Reserved,536.00"
    assert (opening, closing) == (",,Opening balance,,,,,,,,0.00,KES,,", ",,Closing balance,,,,,,,,2377.00,KES,,")
    assert {row[3] for row in csv.reader(others)} == {*NAMES[:-1], "'=1+1 [/b] {nb}[2J", ""}


@pytest.mark.parametrize("width", [40, 80, 200])
def test_a_terminal_cuts_no_amount_and_obeys_no_name(
    layout: Layout, monkeypatch: pytest.MonkeyPatch, width: int
) -> None:
    monkeypatch.setattr("cluster.output.console", lambda: Console(width=width, color_system=None))
    shown = " ".join(kibubu(layout, *STATEMENT, "--limit", 3).split())
    assert " 1,000.00 29.00 2,377.00 " in shown
    assert shown.endswith("Opening balance 3,563.00 In 0.00 Out 1,150.00 Fees 36.00 Closing balance 2,377.00")
    assert len(re.findall(r" UKQ\w{7} ", shown)) == 3
    assert "[/b]" in shown
    assert not re.search("[#\x1b\u202e]|KES/|Commission", shown)


def test_an_agent_reads_the_commission_and_the_operator_every_leg(layout: Layout) -> None:
    assert "Commission" in kibubu(layout, "statement", "agent:20001", "--for-customer")
    legs = kibubu(layout, "statement", "0712000001")
    assert all(text in legs for text in ("KES/fees", "excise duty", " cash out ", "agent:20001", "reserved", "[/b]"))
    assert "#" not in legs


def test_paper_of_several_pages(layout: Layout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    limit = "kibubu_shared.admin.reports.statement_pdf.PDF_LINES_MAX"
    monkeypatch.setattr(limit, LINES - 1)
    assert "choose a shorter span" in kibubu(layout, *STATEMENT, "--pdf", tmp_path / "s.pdf", fails=True)
    assert not list(tmp_path.iterdir())
    monkeypatch.setattr(limit, LINES)
    kibubu(layout, *STATEMENT, "--pdf", tmp_path / "s.pdf")
    first, *others = ("".join(page.extract_text().split()) for page in PdfReader(tmp_path / "s.pdf").pages)
    for text in (
        "Closing balance 0.00 10,000.00 7,300.00 323.00 2,377.00", "536.00 reserved, not paid yet", LONG, "W" * 64,
        "Ọláyínká", "WangZhuang?", "{nb}", "Page 1 of 3",
    ):  # fmt: skip
        assert text.replace(" ", "") in first
    assert all(page.startswith("TimeReceiptKind") for page in others)
    assert sum(page.count("Moneysent") for page in (first, *others)) == SENDS


def test_a_period_without_payments_has_its_balance(layout: Layout, tmp_path: Path) -> None:
    kibubu(layout, *STATEMENT, "--from", "2026-12-01", "--to", "2261-12-31", "--pdf", tmp_path / "s.pdf")
    text = PdfReader(tmp_path / "s.pdf").pages[0].extract_text()
    assert "2,377.00 0.00 0.00 0.00 2,377.00\nNo payments in this period." in text


def test_the_operators_document_shortens_numbers(layout: Layout, tmp_path: Path) -> None:
    (tmp_path / "whole.toml").write_text("shorten_numbers = false")
    for file, number in (
        (TIERS_FILE.with_name("statements.toml"), "07*****000"),
        (tmp_path / "whole.toml", "0733000000"),
    ):
        kibubu(layout, "document", "put", "statements", file)
        shown = kibubu(layout, *STATEMENT, "--limit", 1)
        assert (number in shown, "0712000001" in shown) == (True, True)


def test_what_cannot_be_asked(layout: Layout) -> None:
    assert "is one of the operator's own" in kibubu(
        layout, "statement", "system:KES/fees", "--for-customer", fails=True
    )
    assert "No payments" in kibubu(layout, *STATEMENT, "--from", "1970-01-02", "--to", "1970-01-02")
    for option, day in (("--from", "1970-01-01"), ("--to", "2262-01-01")):
        assert f"{option}: must be from 1970-01-02 to 2261-12-31" in kibubu(layout, *STATEMENT, option, day, fails=True)
