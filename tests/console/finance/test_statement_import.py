"""Tests the import of bank files and the preview of a table, on both databases and without a ledger."""

import re

import pytest
import sqlalchemy as sa

from console.database.tables import bank
from console.finance.statement_import import UPLOAD_KEPT_NS, UPLOADS_MAX
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.ids import new_id
from tests.console.client import text_of
from tests.console.conftest import database_table
from tests.console.finance.bank import test_camt, test_mt940, test_table
from tests.console.finance.bank.test_files import archive

UNKNOWN = "Siku;Aina;Maneno;Pesa\n02/11/2026;Kutoa;Ada FT1;300\n03/11/2026;Kuweka;Amana FT2;500\n"


class Finance:
    def __init__(self, served, client):
        self.served, self.client, self.form, self.path = served, client, {}, ""

    def _send(self, path, fields, files=None):
        """Return "imported" after a redirect, and otherwise the page's text. The page's form is kept."""
        form = {"form_token": self.client.form_token, "id": new_id().hex()} | fields
        page = self.client.http.post(path, data=form, files=files)
        self.client.last = page
        if action := re.search(r'action="(/trust/statement/\w+)"', page.text):
            selects = re.findall(r'<select name="(\w+)".*?</select>', page.text, re.DOTALL)
            chosen = dict(
                re.findall(r'<select name="(\w+)"(?:(?!</select>).)*?value="([^"]*)" selected', page.text, re.DOTALL)
            )
            typed = dict(re.findall(r'<input name="(\w+)"[^>]*value="([^"]*)"', page.text))
            self.path, self.form = action[1], dict.fromkeys(selects, "") | chosen | typed | self.client.hidden()
        return "imported" if page.status_code == 303 else text_of(page.text)

    def upload(self, content, **fields):
        content = content if isinstance(content, bytes) else content.encode()
        return self._send("/trust/statement", {"bank_account": "01-234 56"} | fields, {"file": ("bank.csv", content)})

    def press(self, step, **changes):
        return self._send(self.path, self.form | changes | {"step": step})

    def column(self, number):
        return next(name for name in self.form if name.startswith(f"column{number}_"))

    def rows(self, *columns):
        with self.served.parts.records.reading() as db:
            return sorted(map(tuple, db.execute(sa.select(*columns))))

    @property
    def amounts(self):
        return [minor for _, minor in self.rows(bank.bank_lines.c.day, bank.bank_lines.c.amount_minor)]


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def finance(served, invite):
    client = invite(served, "amina", FINANCE).begin().client
    client.get("/me")
    return Finance(served, client)


def test_one_statement_in_every_format_is_stored_once(finance):
    for content in (test_mt940.CLEAN, archive({"1.xml": test_camt.CLEAN}), test_table.CLEAN.replace("11-13", "11-03")):
        assert finance.upload(content) == "imported"
        assert finance.amounts == [150_000, -25_050]


def test_a_table_is_described_once_for_its_bank_account(finance):
    assert "choose either one column for the amount" in finance.upload(UNKNOWN)
    assert "choose the date format" in finance.press(
        "preview", **{finance.column(4): "amount", finance.column(2): "side"}
    )
    said = finance.press("import", order="day", side_kutoa="debit", side_kuweka="credit")
    assert "does not show both the opening and the closing balance" in said
    assert "Enter an amount in KES" in finance.press("import", opening="x", closing="100")
    assert "the lines lead to KES 100.00" in finance.press("import", opening="-100", closing="700")
    assert "Check it, then import the file" in finance.press("import", closing="100")
    assert finance.amounts == []
    assert [finance.press("import"), finance.press("import")] == ["imported"] * 2
    assert finance.amounts == [-30_000, 50_000]

    said = finance.upload(UNKNOWN.replace("02/11", "04/11").replace("03/11", "05/11"))
    assert "2026-11-04 Ada FT1 300.00" in said
    assert "The last import closed with KES 100.00 on 2026-11-03" in said
    assert "choose either one column" in finance.upload(UNKNOWN, bank_account="B")


def test_a_saved_layout_skips_the_preview_until_the_titles_change(finance):
    first = "Date,Branch,Amount,Balance\n02/11/2026,Voi,5,15\n"
    assert "choose the date format" in finance.upload(first)
    assert "nothing shows whether" in finance.press("preview", order="day")
    assert "Not imported: Branch" in finance.press("preview", positive_means="credit", **{finance.column(2): "ignored"})
    assert finance.press("import") == "imported"
    assert finance.upload(second := first.replace("02/11", "03/11").replace("15", "20")) == "imported"
    assert "Not imported: Branch." in finance.client.get("/me")
    assert "The balances add up" in finance.upload(second, step="preview")
    assert "choose the date format" in finance.upload(second.replace("Branch", "Town"))
    assert finance.amounts == [500, 500]


def test_a_period_without_movements_advances_the_account(finance):
    finance.upload(test_table.CLEAN)
    assert "if its period has no movements" in finance.upload(test_table.HEAD)
    finance.press("preview", opening="2,249.50", closing="2249.50", first_day="2026-11-14", last_day="2026-11-30")
    assert finance.press("import") == "imported"
    assert [str(day) for (day,) in finance.rows(bank.bank_accounts.c.last_day)] == ["2026-11-30"]


def test_the_preview_offers_an_encoding_and_names_no_flag(finance):
    said = finance.upload(test_table.CLEAN.encode("cp850").replace(b"Fee", b"\x81\x8d"))
    assert "is not in UTF-8" in said
    assert "--" not in said
    assert "Café" in finance.press("preview", encoding="cp850")


def test_an_upload_belongs_to_one_person_and_does_not_stay(finance, served, invite):
    uploads = bank.bank_uploads.c
    for _ in range(UPLOADS_MAX + 1):
        served.now_ns += 1
        finance.upload(UNKNOWN)
    assert len(finance.rows(uploads.id)) == UPLOADS_MAX
    other = Finance(served, invite(served, "baraka", FINANCE).begin().client)
    other.client.get("/me")
    other.path = finance.path
    other.press("preview")
    assert (other.client.last.status_code, other.form) == (400, {})
    with served.parts.records.transaction() as db:
        db.execute(bank.bank_uploads.update().values(time_ns=served.now_ns - UPLOAD_KEPT_NS - 1))
    assert "This upload has expired" in finance.press("preview")
    other.upload(UNKNOWN)
    assert finance.rows(uploads.person) == [("baraka",)]
