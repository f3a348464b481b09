"""The commands that are brought a table, against a node in this process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from kibubu.config.v1 import config_pb2_grpc
from prometheus_client import CollectorRegistry

from cluster.cli import main
from cluster.commands import shared_options
from kibubu_shared.admin import batches
from kibubu_shared.admin.access.certificates import TlsPaths
from kibubu_shared.admin.calls import Caller
from node.service.rpc.auth import RoleChecks
from node.service.rpc.guard import Guard
from node.service.rpc.metrics import NodeMetrics
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.tariffs import TariffsInForce
from node.servicers.config import ConfigServicer
from node.storage.tariff_files import load_tariffs
from tests.kibubu_shared.admin.tables.test_documents import TARIFF, TIERS
from tests.kibubu_shared.tables.savings import saved
from tests.service.books import Books, open_books

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
HEAD = "phone,amount,reference\n"
DAY_NS = 86_400 * 10**9


@pytest.fixture
async def books(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Books]:
    def connect(name: str | None) -> Caller:
        tls = made.authority.issue("operator", name or "operator")
        return Caller([made.address], TlsPaths(tls.ca, tls.cert, tls.key), deadline_s=60)

    async with open_books(tmp_path) as made:
        node = made.node
        node.fund(made.people["paybill"], 10_000_000, made.people["issuance"])
        guard, tariffs = Guard(node, NodeMetrics(CollectorRegistry()), str), TariffsInForce(node.store, load_tariffs())
        documents = ConfigServicer(node.store, made.admission, ReadBarrier(node, str), guard, tariffs)
        config_pb2_grpc.add_ConfigServiceServicer_to_server(documents, RoleChecks(made.server))
        monkeypatch.setattr(shared_options, "_connect", connect)
        yield made


async def kibubu(*arguments: object, fails: bool = False) -> str:
    """What it printed, without the lines of tables."""
    result = await asyncio.to_thread(CliRunner().invoke, main, list(map(str, arguments)), catch_exceptions=False)
    assert bool(result.exit_code) == fails, result.output
    return " ".join(result.output.replace("│", " ").split())


async def test_account_commands_say_what_they_did_or_what_to_do(books: Books) -> None:
    phone = "254712000001"
    for words, done in (("freeze", "is frozen"), ("thaw", "is unfrozen"), ("block", "is blocked")):
        assert f") {done} " in await kibubu("account", words, phone)
    said = await kibubu("account", "close", phone, fails=True)
    assert "refused: account_has_balance. Cannot close Wanjiku" in said
    assert "it still holds KES 10,000.00. Pay the balance out first." in said


async def submit(file: Path, batch_id: str, *more: object, fails: bool = False) -> str:
    return await kibubu("bulk", "submit", file, "--from", "Paybill: 888880", "--id", batch_id, *more, fails=fails)


async def pay(file: Path, batch_id: str, *more: object, fails: bool = False) -> str:
    await submit(file, batch_id, *more)
    return await kibubu("bulk", "approve", batch_id, "--as", "baraka", fails=fails)


def got(books: Books) -> list[int]:
    """Shillings, of the numbers that end in 1, 2 and 3."""
    return [
        books.view.history.available_minor(books.people[one]) // 100 - 10_000
        for one in ("wanjiku", "otieno", "achieng")
    ]


def mended(path: Path, wrong: str, right: str) -> Path:
    path.write_bytes(path.read_bytes().replace(wrong.encode(), right.encode()))
    return path


async def test_the_same_file_saved_another_way_pays_nobody_twice(books: Books, tmp_path: Path, monkeypatch) -> None:
    text = HEAD + "0712000001,500,Noël\n0712000002,600,Noël"
    await pay(saved(tmp_path, text), "a")
    assert "approved by baraka" in await pay(saved(tmp_path, text, "xlsx"), "a")
    books.now_ns += 2 * DAY_NS
    await submit(saved(tmp_path, HEAD + "254712000002,600.00,NO?L", "utf-16"), "b")
    said = await kibubu("bulk", "approve", "b", "--as", "baraka", "--refuse-repeats", fails=True)
    monkeypatch.setattr("cluster.operations.documents.is_interactive", lambda: True)
    assert "paid twice" in await kibubu("bulk", "approve", "b", "--as", "baraka", "--yes", fails=True)
    assert "row 1, KES 600.00 to 254712000002: batch a pays this person already, in row 2" in said
    assert got(books) == [500, 600, 0]
    await kibubu("bulk", "approve", "b", "--as", "baraka", "--pay-again", "--yes")
    assert got(books) == [500, 1_200, 0]


async def test_a_script_pays_the_same_wages_each_week_and_is_warned(books: Books, tmp_path: Path) -> None:
    wages = saved(tmp_path, HEAD + "0712000001,500,wages")
    await pay(wages, "a")
    books.now_ns += 7 * DAY_NS
    assert "batch a pays this person already" in await pay(wages, "b")
    assert got(books) == [1_000, 0, 0]


async def test_the_copy_of_the_errors_pays_once_however_it_is_mended(books: Books, tmp_path: Path) -> None:
    file, copy = saved(tmp_path, HEAD + "0712000001,500,\n07120002,600,=1+1\n254712000003,999999,"), tmp_path / "e.csv"
    assert "--errors FILE.csv" in await submit(file, "a", fails=True)
    assert "must not be the input file" in await submit(file, "a", "--errors", file, fails=True)
    for _ in range(2):
        await pay(file, "a", "--errors", copy)
    _, typo, unpriced = copy.read_text("utf-8").splitlines()
    assert typo.endswith(",a/line-3,07120002,600,'=1+1")
    assert unpriced.endswith(",a/line-4,254 712 000003,999999")
    books.now_ns += 90 * DAY_NS
    mended(copy, "999999", "700")
    assert "batch a pays this person already" in await pay(mended(copy, "07120002", "0712000001"), "b", fails=True)
    assert " =1+1 " in await pay(mended(copy, "0712000001", "0712000002"), "c")
    assert "2 paid in another batch" in await pay(mended(copy, "700", "800"), "d")
    assert got(books) == [500, 600, 700]


async def test_a_refused_row_and_its_correction_are_paid_once(books: Books, tmp_path: Path) -> None:
    copy = tmp_path / "e.csv"
    assert "would be payee_not_found" in await pay(saved(tmp_path, HEAD + "0712000009,500,"), "a")
    await kibubu("bulk", "show", "a", "--errors", copy)
    await pay(mended(copy, "000009", "000002"), "b")
    stranger = books.node.account("msisdn", "254712000009")
    assert "1 paid in another batch" in await kibubu("bulk", "resume", "a", "--all")
    assert (got(books), books.view.history.available_minor(stranger)) == ([0, 500, 0], 0)


async def test_what_the_approver_sees(books: Books, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "SUBMITTED_PAGE_ROWS_MAX", 2)
    await pay(saved(tmp_path, HEAD + "0712000001,500,\n0712000002,600,"), "oct")
    books.now_ns += 31 * DAY_NS
    await pay(saved(tmp_path, HEAD + "0712000001,50,advance"), "advance")
    books.now_ns += 1
    books.node.add_handle(books.people["achieng"], "msisdn", "254712000004")
    await submit(
        saved(tmp_path, HEAD + "0712000002,6000,November salary Otieno\n0712000003,70,[/b]\n0712000004,70,"), "nov"
    )
    said = await kibubu("bulk", "review", "nov", "--csv", tmp_path / "all.csv")
    for text in (
        "nov: 3 rows", "to pay: KES 6,140.00 and fees of KES 20.00; the account has KES 98,835.00",
        "Otieno 6,000.00 November salary Otieno", "[/b]", "2 rows are for payees who appear more than once",
        "against KES 1,100.00 paid by oct: 1 another amount, 2 new, 1 no longer paid", "Otieno 600.00 6,000.00",
    ):  # fmt: skip
        assert text in said
    assert "Wanjiku,500.00,0.00,no longer paid" in (tmp_path / "all.csv").read_text("utf-8")
    monkeypatch.setattr("cluster.operations.documents.is_interactive", lambda: True)
    assert "approve KES 6,140.00 [y/N]" in await kibubu("bulk", "approve", "nov", "--as", "baraka", fails=True)
    assert got(books) == [550, 600, 0]


async def test_tiers_and_accounts(books: Books, tmp_path: Path) -> None:
    await kibubu("document", "put", "tiers", saved(tmp_path, TIERS, "xlsx"))
    text = (
        "Simu,Jina,Daraja,Sarafu\n0772000001,Nakato,2,ugx\n0712000001,Juma,1,\n0712000005,Zawadi,2,\n0712000006,Ali,,"
    )
    file, copy = saved(tmp_path, text, "unicode text"), tmp_path / "e.csv"
    said = await kibubu("account", "import", file, fails=True)
    for problem in ("3, phone: is the number of 'Wanjiku'", "4, tier: there is no tier 2 in KES", "5, tier: missing"):
        assert problem in said
    assert "1 accounts opened, 0 already" in await kibubu("account", "import", file, "--errors", copy)
    assert "1 accounts opened, 1 already" in await kibubu("account", "import", file, "--errors", copy, "--tier", 1)
    assert "Nakato" in await kibubu("account", "freeze", "0772 000 001")
    assert books.node.store.account_by_handle(800, "msisdn", "256772000001")


async def test_the_leaders_complaint_about_a_tariff_names_the_line(books: Books, tmp_path: Path) -> None:
    said = await kibubu("tariff", "load", saved(tmp_path, TARIFF.replace("101", "102")), fails=True)
    assert "line 2, send_money.bands[1]: must begin at 101" in said


async def test_labels(books: Books, tmp_path: Path) -> None:
    text = f"Reçu,Fraude\n{(await books.pay(1)).receipt.lower()},oui"
    said = await kibubu("fraud", "import-labels", saved(tmp_path, f"{text}\n{1:032x},0\nZZZZZZZZZZ,1"), fails=True)
    assert "line 3, payment: is on line 2 already line 4, payment: there is no payment" in said
    assert "counts as fraud (customer_report)" in await kibubu(
        "fraud", "import-labels", saved(tmp_path, text, "cp1252")
    )
    assert "counts as fraud already" in await kibubu("fraud", "import-labels", saved(tmp_path, text, "xlsx"))
