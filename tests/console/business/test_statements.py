"""Tests the download of a business's statement, with a leader that returns one line on each page."""

import csv
import io
from datetime import date
from decimal import Decimal
from functools import partial
from types import SimpleNamespace

import pytest
from kibubu.business.v1.accounts_pb2 import ListStatementLinesResponse
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import KeyAccount
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine

from console.business import statements
from console.errors import RefusedError
from console.languages import say
from console.web import downloads
from console.web.context import RequestContext

DAY = date(2027, 1, 31)
OLDEST_FIRST = [
    StatementLine(
        state=LINE_STATE_PAID, kind=3, in_minor=20_000, fee_minor=100, balance_minor=20_900, reference="14235678901",
        other_number="0712000002", taxes=[{"name": "VAT", "amount_minor": 14}],
    ),
    StatementLine(state=LINE_STATE_RESERVED, kind=9, reserved_minor=700, balance_minor=20_900),
    StatementLine(state=LINE_STATE_PAID, out_minor=15_000, commission_minor=30, balance_minor=5_930),
]  # fmt: skip


@pytest.fixture
def download():
    def ask(request):
        at = request.page_token or len(OLDEST_FIRST)
        return ListStatementLinesResponse(lines=[OLDEST_FIRST[at - 1]], next_page_token=at - 1)

    ctx = SimpleNamespace(say=partial(say, "en"), text={"as": "csv"}.get, ask=ask, record=lambda *_: None)
    ctx.credential = Credential()
    ctx.export = partial(RequestContext.export, ctx)
    statement = statements.BusinessStatement(ctx, KeyAccount(currency="KES"), DAY, DAY)
    return lambda **how: list(csv.DictReader(io.StringIO(statement.download("csv", **how).body.decode("utf-8-sig"))))


def test_the_rows_lead_from_the_opening_to_the_closing_balance(download):
    opening, *rows, closing = download(with_balances=True)
    balance = Decimal(opening["Balance"])
    for row in rows:
        balance += Decimal(row["Amount"]) - Decimal(row["Fee"]) + Decimal(row["Commission"])
        assert balance == Decimal(row["Balance"])
    assert (opening["Balance"], closing["Balance"], len(rows)) == ("10.00", "59.30", 3)
    assert [row["In the fee: VAT"] for row in rows] == ["0.14", "0.00", "0.00"]


def test_the_csv_keeps_the_columns_and_states_that_released_programs_read(download):
    paid, reserved, _ = download(with_balances=False)
    assert [*paid][:8] == ["Time", "Receipt", "Kind", "Name", "Number", "Reference", "State", "Amount"]
    assert (paid["Number"], paid["Reference"], paid["State"]) == ("07*****002", "14235678901", "Paid")
    assert (reserved["State"], reserved["Reserved"]) == ("Reserved", "7.00")


def test_a_long_statement_is_refused_and_not_cut(download, monkeypatch):
    for module in (statements, downloads):
        monkeypatch.setattr(module, "SHEET_ROWS_MAX", 2)
    with pytest.raises(RefusedError, match="is limited to"):
        download(with_balances=False)
