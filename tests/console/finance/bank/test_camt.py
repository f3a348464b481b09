"""camt.053 as banks write it, and as people's editors leave it."""

from datetime import date

import pytest

from console.finance.bank import camt
from console.finance.bank.camt import STATEMENTS_MAX, camt_pages, is_xml
from console.finance.bank.statement import TEXT_CHARACTERS_MAX, BankLine, Statement, joined_pages
from console.limits import BANK_LINES_MAX
from kibubu_shared.tables.problems import TableError


def read_camt(content):
    return joined_pages(camt_pages(content))


def balance(code, amount, day, more="", side="CRDT"):
    return (
        f'<Bal><Tp><CdOrPrtry><Cd>{code}</Cd></CdOrPrtry>{more}</Tp><Amt Ccy="KES">{amount}</Amt>'
        f"<CdtDbtInd>{side}</CdtDbtInd><Dt><Dt>2026-11-{day:02}</Dt></Dt></Bal>"
    )


def entry(amount, day, more="", side="CRDT", status="BOOK"):
    return (
        f'<Ntry><Amt Ccy="KES">{amount}</Amt><CdtDbtInd>{side}</CdtDbtInd><Sts>{status}</Sts>'
        f"<BookgDt><Dt>2026-11-{day:02}</Dt></BookgDt>{more}</Ntry>"
    )


def stmt(*parts):
    return f"<Stmt><Id>S1</Id><Acct><Id><Othr><Id>01-234 56</Id></Othr></Id></Acct>{''.join(parts)}</Stmt>"


def document(*statements):
    return (
        '<?xml version="1.0" encoding="UTF-8"?>\n<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.02">'
        f"<BkToCstmrStmt>{''.join(statements)}</BkToCstmrStmt></Document>"
    )


DETAILS = (
    "<AcctSvcrRef>B1</AcctSvcrRef><NtryDtls><TxDtls><Refs><EndToEndId>NOTPROVIDED</EndToEndId></Refs>"
    "<RltdPties><Dbtr><Nm>Café &amp; Sons</Nm></Dbtr></RltdPties><RmtInf><Ustrd>Float</Ustrd>"
    "<Strd><CdtrRefInf><Ref>FT1</Ref></CdtrRefInf></Strd></RmtInf></TxDtls></NtryDtls>"
)
CLEAN = document(
    stmt(
        balance("OPBD", "1000.00", 2), balance("CLBD", "2249.5", 3), balance("CLAV", "7", 3), entry("1500", 2, DETAILS),
        entry("250.50", 3, "<RvslInd>true</RvslInd>", "DBIT"), entry("99", 3, status="PDNG"),
    )
)  # fmt: skip
LINES = [
    BankLine(date(2026, 11, 2), 150_000, "FT1", "B1 Café & Sons Float", bank_reference="B1", is_iso=True),
    BankLine(date(2026, 11, 3), -25_050, "", "", is_iso=True, kind="reversal"),
]
RIGHT = Statement("0123456", "KES", date(2026, 11, 2), date(2026, 11, 3), 100_000, 224_950, LINES)
VERSION_8 = (
    CLEAN.replace("001.02", "001.08").replace("<Sts>", "<Sts>\n <Cd>").replace("</Sts>", "</Cd></Sts>")
    .replace("<Dbtr>", "<Dbtr><Pty>").replace("</Dbtr>", "</Pty></Dbtr>")
)  # fmt: skip
BODY = CLEAN.partition("\n")[2]
SAME = {
    "version 2": CLEAN.encode(),
    "version 8": VERSION_8.encode(),
    "version 13": VERSION_8.replace("001.08", "001.13").encode(),
    "in an envelope": f"<Envelope><AppHdr/>{BODY}</Envelope>".encode(),
    "with prefixes": BODY.replace("<", "<n:").replace("<n:/", "</n:").replace("xmlns", "xmlns:n").encode(),
    "with times": CLEAN.replace("<Dt>2026-11-02</Dt>", "<DtTm>2026-11-02T23:59:00+03:00</DtTm>").encode(),
    "by value date": CLEAN.replace("BookgDt", "ValDt").encode(),
    "a mark and empty lines": f"\n\n{CLEAN}".encode("utf-8-sig"),
    "saved as UTF-16": CLEAN.encode("utf-16"),
    "saved as Windows-1252": CLEAN.encode("cp1252"),
    "declared as Latin-1": CLEAN.replace("UTF-8", "ISO-8859-1").encode("latin-1"),
    "only declared as UTF-16": CLEAN.replace("UTF-8", "UTF-16").encode(),
    "the closing balance of the one before": CLEAN.replace(
        balance("OPBD", "1000.00", 2), balance("PRCD", 1000, 1)
    ).encode(),
}


@pytest.mark.parametrize("form", SAME)
def test_each_form_is_the_same_statement(form):
    assert is_xml(SAME[form])
    assert read_camt(SAME[form]) == [RIGHT]


def test_a_table_is_no_xml():
    assert not is_xml(b"date,amount,balance\n")


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("</Document>", "", "not valid XML"),
        ("<Document", '<!DOCTYPE d [<!ENTITY a "b">]><Document', "has a DOCTYPE"),
        ("BkToCstmrStmt", "BkToCstmrAcctRpt", "is camt.052"),
        ("BkToCstmrStmt", "Other", "has no BkToCstmrStmt"),
        ("CLBD", "FWAV", "Stmt 'S1': must have the balances"),
        ("01-234 56", "", "must name its account"),
        ("KES", "TND", "Ccy: is 'TND', and must be the ISO"),
        ('"KES">1500', '"USD">1500', "Ntry 1, Amt: must be in KES, is in 'USD'"),
        ("250.50", "250,50", "Ntry 2, Amt: must be an amount in KES, is '250,50'"),
        ("250.50", "250.505", "Ntry 2, Amt"),
        ("250.50", "9" * 18, "Ntry 2, Amt"),
        ("DBIT", "D", "Ntry 2, CdtDbtInd"),
        ("<BookgDt><Dt>2026-11-03", "<BookgDt><Dt>03/11/2026", "Ntry 2, BookgDt: must be a day"),
        ("2026-11-02", "1926-11-02", "must lie in the years"),
        ("250.50", "250", "lead to KES 2,250.00, but it closes with KES 2,249.50"),
    ],
)
def test_a_refusal_names_its_cause(old, new, cause):
    with pytest.raises(TableError, match=cause):
        read_camt(CLEAN.replace(old, new).encode())


def test_an_overdrawn_day_without_lines_in_a_currency_without_cents():
    quiet = document(stmt(*(balance(code, "500.00", 2, side="DBIT") for code in ("OPBD", "CLBD"))))
    (read,) = read_camt(quiet.replace("KES", "UGX").encode())
    assert (read.currency, read.opening_minor, read.closing_minor, read.lines) == ("UGX", -500, -500, [])


@pytest.mark.parametrize(
    ("end", "beginning"),
    [(balance("ITBD", 5, 2),) * 2, [balance(code, 5, 2, "<SubTp><Cd>INTM</Cd></SubTp>") for code in ("CLBD", "OPBD")]],
    ids=["ITBD", "INTM"],
)
def test_pages_are_one_statement(end, beginning):
    pages = stmt(balance("OPBD", 0, 2), end, entry(5, 2)), stmt(beginning, balance("CLBD", 10, 2), entry(5, 2))
    (read,) = read_camt(document(*pages).encode())
    assert (read.opening_minor, read.closing_minor, len(read.lines)) == (0, 1_000, 2)


def test_a_long_text_is_cut():
    (read,) = read_camt(CLEAN.replace("Float", "x" * TEXT_CHARACTERS_MAX).encode())
    assert len(read.lines[0].text) == TEXT_CHARACTERS_MAX


@pytest.mark.parametrize(("tag", "most"), [("<Ntry>", BANK_LINES_MAX), ("<a:Stmt>", STATEMENTS_MAX)])
def test_a_limit_refuses_before_the_file_is_parsed(tag, most):
    with pytest.raises(TableError, match="not valid XML"):
        read_camt(f"&{tag * most}".encode())
    with pytest.raises(TableError, match=f"at most.* {most:,} "):
        read_camt(f"&{tag * (most + 1)}".encode())


def test_the_most_tags_and_one_more(monkeypatch):
    monkeypatch.setattr(camt, "TAGS_MAX", BODY.count("<"))
    assert read_camt(BODY.encode()) == [RIGHT]
    with pytest.raises(TableError, match="tags"):
        read_camt(BODY.replace("<Id>S1", "<a/><Id>S1").encode())


def payment(reference, amount, more=""):
    return f"<TxDtls><Refs><EndToEndId>{reference}</EndToEndId></Refs>{amount}{more}</TxDtls>"


def batch_of(*payments):
    details = f"<AcctSvcrRef>B1</AcctSvcrRef><NtryDtls>{''.join(payments)}</NtryDtls>"
    (read,) = read_camt(document(stmt(balance("OPBD", 0, 2), balance("CLBD", 30, 2), entry(30, 2, details))).encode())
    return read


def test_a_batch_entry_has_its_payments_as_parts():
    read = batch_of(
        payment("DEP1", '<Amt Ccy="KES">10</Amt>'),
        payment("DEP2", '<AmtDtls><TxAmt><Amt Ccy="KES">25</Amt></TxAmt></AmtDtls>', "<AddtlTxInf>Duka</AddtlTxInf>"),
        payment("FEE", '<Amt Ccy="KES">5</Amt><CdtDbtInd>DBIT</CdtDbtInd>'),
    )
    (line,) = read.lines
    assert line[1:3] == (3_000, "B1")
    assert [part[1:4] for part in line.parts] == [
        (1_000, "DEP1", "B1/part 1"),
        (2_500, "DEP2", "B1/part 2 Duka"),
        (-500, "FEE", "B1/part 3"),
    ]
    assert read.digest() == batch_of().digest()


@pytest.mark.parametrize("second", ['<Amt Ccy="KES">21</Amt>', '<Amt Ccy="USD">20</Amt>', "<Amt>x</Amt>", ""])
def test_a_batch_whose_payments_do_not_add_up_stays_whole(second):
    (line,) = batch_of(payment("DEP1", '<Amt Ccy="KES">10</Amt>'), payment("DEP2", second)).lines
    assert line[1:6] == (3_000, "B1", "DEP1 DEP2", (), "B1")
