"""Tariffs and tiers from a spreadsheet, and TOML as Windows saves it, mean to a node what plain TOML means."""

from __future__ import annotations

from pathlib import Path

import openpyxl
import pytest

from kibubu_shared.admin.tables.documents import read_document
from kibubu_shared.process import config
from kibubu_shared.tables.problems import TableError
from node.ledger.tiers import parse_tiers
from node.payments.tariffs import TariffError, tariff_of
from node.storage.tariff_files import load_tariffs
from tests.kibubu_shared.tables.savings import SAVINGS, saved

TARIFF = """kind,from,to,fee,business fee,currency,date,excise,name
Send money,101,5000,7.50,,ngn,13/04/2027,15%,Été
,1,100,Free,,,,,
pay_bill,1,5000,5,2,,,,
Commission cash-out,50,5000,4,,,,,"""
TARIFF_TOML = """name = "Été"
currency = "NGN"
ledger = 566
effective_date = 2027-04-13
utc_offset_minutes = 60
excise_percent = 15
send_money.bands = [[1, 100, 0], [101, 5000, "7.50"]]
pay_bill = {bearer = "shared", bands = [[1, 5000, 5, 2]]}
commission.cash_out.bands = [[50, 5000, 4]]
"""
RATES = """kind,from,to,fee,percent,minimum fee,cap,rounding,round to,bearer,tax account,tax on,tax included,\
tax kinds,currency,date
Send money,0.01,20,free,,,,,,,,,,,KES,2026-11-25
,20.01,10000,,0.75%,0.38,7.50,,,,,,,,,
Pay till,1,10000,,1,,,down,0.05,business,,,,,,
Bulk payout,1,5000,0.10,0.50,,,,,,,,,,,
Tax VAT,,,,20%,,,,,,tax-vat,fee,yes,all,,
Tax Levy,100.01,10000,,1%,,,,,,tax-levy,amount,no,send money + bulk payout,,"""
RATES_TOML = b"""currency = "KES"
ledger = 404
effective_date = 2026-11-25
utc_offset_minutes = 180
send_money.bands = [["0.01", 20, 0], {to = 10000, percent = "0.75", minimum = "0.38", cap = "7.50"}]
pay_till = {bearer = "business", rounding = "down", round_to = "0.05", bands = [{from = 1, to = 10000, percent = 1}]}
bulk_payout.bands = [{from = 1, to = 5000, fixed = "0.10", percent = "0.5"}]
taxes = [{name = "VAT", account = "tax-vat", on = "fee", included = true, percent = 20},
{name = "Levy", account = "tax-levy", on = "amount", included = false, kinds = ["send_money", "bulk_payout"], bands = [
{from = "100.01", to = 10000, percent = 1}]}]"""
TIERS = "tier,name,currency,daily limit,minimum\n1,Basic,KES,500000,0.50\n2,Full,UGX,no limit,"
TIERS_TOML = b"""tier = [
{number = 1, name = "Basic", currency = "KES", utc_offset_minutes = 180, day = 500000, payment_minimum = "0.50"},
{number = 2, name = "Full", currency = "UGX", utc_offset_minutes = 180}]"""


@pytest.mark.parametrize("way", SAVINGS)
def test_every_way_of_saving(tmp_path: Path, way: str) -> None:
    assert tariff_of(read_document("tariff", saved(tmp_path, TARIFF, way)).body, "") == tariff_of(
        TARIFF_TOML.encode(), ""
    )
    assert tariff_of(read_document("tariff", saved(tmp_path, RATES, way)).body, "") == tariff_of(RATES_TOML, "")
    assert parse_tiers(read_document("tiers", saved(tmp_path, TIERS, way)).body) == parse_tiers(TIERS_TOML)


@pytest.mark.parametrize(
    ("kind", "text", "said"),
    [
        ("tariff", TARIFF.replace("13/04", "03/04"), "line 2, effective_date: '03/04/2027' may be"),
        ("tariff", TARIFF.replace("15%", ""), "excise_percent: missing"),
        ("tariff", TARIFF.replace("Free", ""), "line 3, fee: '' is not a valid amount"),
        ("tariff", TARIFF.replace("Free,,", "0,,KES"), "line 3, currency: must be 'NGN' as above"),
        ("tariff", TARIFF.replace("pay_bill", "name"), "line 4, kind: "),
        ("tariff", RATES.replace("0.75%", "-1%"), "line 3, percent: must be a percentage"),
        ("tariff", RATES.replace("cap", "kap"), "column 'kap' holds numbers"),
        *(
            ("tariff", RATES.replace("cap", "kap").replace("7.50", cell), "column 'kap' holds numbers")
            for cell in ("₦50", "GH₵ 50", "Ksh. 50", "KShs 50/-", "50/-")
        ),
        ("tariff", RATES.replace("percent", "Rate (bps)"), "must hold percentages"),
        ("tariff", RATES.replace("percent", "Rate (‰)"), "must hold percentages"),
        ("tariff", RATES.replace("bearer", "paid by"), "column 'paid by' holds a fee's bearer"),
        ("tariff", RATES.replace("rounding", "roundng"), "column 'roundng' holds a rounding"),
        ("tariff", RATES.replace("tax kinds", "tax kind"), "line 6, tax_kinds: missing"),
        ("tariff", RATES.replace("Tax VAT", ""), "line 6, tax_account: must be empty"),
        ("tariff", RATES.replace("20%,,", "20%,,5"), "line 6, from: "),
        ("tiers", TIERS.replace("daily", "dayly"), "column 'dayly limit' holds numbers but is not a known column"),
    ],
)
def test_a_mistake_names_its_line_and_column(tmp_path: Path, kind: str, text: str, said: str) -> None:
    with pytest.raises(TableError, match=said):
        read_document(kind, saved(tmp_path, text))


@pytest.mark.parametrize(("kind", "field"), [("Total", "total"), ("Commission dépôt", "commission.dépôt")])
def test_unknown_kind_is_refused_with_its_line(tmp_path: Path, kind: str, field: str) -> None:
    document = read_document("tariff", saved(tmp_path, f"{TARIFF}\n{kind},1,5000,16,,,,,"))
    with pytest.raises(TariffError, match="is not a kind") as refusal:
        tariff_of(document.body, "")
    assert f"line 6, {field}: is not a kind of payment" in document.with_lines(str(refusal.value))


class Named(config.Table, frozen=True):
    name: str


@pytest.mark.parametrize("way", ["plain", "utf-8-sig", "utf-16", "utf-16-be"])
def test_toml_as_windows_saves_it_under_any_name(tmp_path: Path, way: str) -> None:
    path = saved(tmp_path, TARIFF_TOML, way)
    assert read_document("tariff", path).body == TARIFF_TOML.encode()
    with config.reading(path, Named) as settings:
        assert settings.name == load_tariffs(path).dated[0].name == "Été"


BANDS = [
    ["kind", "from", "to", "fee", "percent", "bearer", "currency", "date", "excise", "label", "cap"],
    ["pay till", 1, 1000, 1, 0.75, "business", "KES", "2026-12-01", 15, "Band 1", 50],
    ["pay till", 1001, 100_000, 2, 0.75, "business", "KES", "2026-12-01", 15, "Band 2", 50],
]
MERGED = (0, 4, 5, 10)


def merged_workbook(path, number_format):
    book = openpyxl.Workbook()
    for row in BANDS:
        book.active.append(row)
    book.active["E2"].number_format = number_format
    for at in MERGED:
        book.active.merge_cells(start_row=2, end_row=3, start_column=at + 1, end_column=at + 1)
    book.save(path)


def merged_page(path, span):
    rows = [
        "".join(f"<td>{cell}" for cell in BANDS[0]),
        "".join(f"<td {span * (at in MERGED)}>{cell}" for at, cell in enumerate(BANDS[1])),
        "".join(f"<td>{cell}" for at, cell in enumerate(BANDS[2]) if at not in MERGED),
    ]
    path.write_text("<table><tr>" + "<tr>".join(rows))


def merged_xml(path, title):
    head = "".join(f"<Cell>{cell}</Cell>" for cell in BANDS[0])
    first = "".join(f'<Cell ss:MergeDown="{int(at in MERGED)}">{cell}</Cell>' for at, cell in enumerate(BANDS[1]))
    second = "".join(f'<Cell ss:Index="{at + 1}">{cell}</Cell>' for at, cell in enumerate(BANDS[2]) if at not in MERGED)
    path.write_text(f'<Table>{title}<Row ss:Index="3">{head}</Row><Row>{first}</Row><Row>{second}</Row></Table>')


@pytest.mark.parametrize(
    ("write", "how"),
    [
        *((merged_workbook, number_format) for number_format in ("General", '0.00"%"', r"0.00\%", '0.00" %"')),
        (merged_page, "rowspan=2"),
        (merged_xml, ""),
        (merged_xml, '<Row><Cell ss:MergeAcross="1" ss:MergeDown="1">Tariff</Cell></Row>'),
    ],
)
def test_merged_cells_and_a_literal_percent_sign_mean_what_they_show(tmp_path, write, how):
    write(path := tmp_path / "tariff.xls", how)
    clean = saved(tmp_path, "\n".join(",".join(map(str, row)) for row in BANDS))
    assert read_document("tariff", path).body == read_document("tariff", clean).body


@pytest.mark.parametrize("between", ["<tbody>", "</thead>", "</table><table>"])
def test_a_rowspan_ends_with_its_section(tmp_path, between):
    rows = ["".join(f"<td rowspan={span}>{cell}" for cell in row) for row, span in zip(BANDS, (2, 1, 1), strict=True)]
    (path := tmp_path / "tariff.xls").write_text(f"<table><thead><tr>{rows[0]}{between}<tr>{rows[1]}<tr>{rows[2]}")
    clean = saved(tmp_path, "\n".join(",".join(map(str, row)) for row in BANDS))
    assert read_document("tariff", path).body == read_document("tariff", clean).body
